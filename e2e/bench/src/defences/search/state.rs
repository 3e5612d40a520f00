//! Generates the states of a node, and brings a site into one by flooding it.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::StdRng;

use super::probe::{ACK, Probe, RST, SYN, Target, Transport};
use crate::defences::packets::CLOSED_PORT;
use crate::defences::site::{LIMITED_PORT, Leader, MANY_RULES, Site, UDP_PORTS, VERY_MANY_RULES, Variant};

/// The floods last long enough for the leader to mine rules and for the node to load them.
const FLOOD_TIME: Duration = Duration::from_secs(12);
/// The probability of each flood besides the SYNs and the RSTs.
const FLOOD_PROBABILITY: f64 = 0.4;
const RANDOM_FLOODS: usize = 2;

pub struct State {
    variant: Variant,
    floods: Vec<Probe>,
}

/// A site whose first node keeps its rules for a minute, because its agent and its operator have stopped.
pub struct FrozenSite {
    pub site: Site,
    variant: Variant,
    armed: usize,
    mined: usize,
}

impl State {
    /// Six consecutive numbers give every combination of rules and firewall.
    pub fn generate(number: usize, random: &mut StdRng) -> State {
        use {Target::*, Transport::*};

        let variant = Variant {
            rules: [0, MANY_RULES, VERY_MANY_RULES][number % 3],
            has_firewall: number % 2 == 1,
            leader: Leader::Mines,
            is_watched: false,
        };
        let mut floods = vec![Probe::plain(Tcp(SYN), Node), Probe::plain(Tcp(RST), Node)];
        let usual_floods = [
            Probe::plain(Tcp(SYN), NodeV6),
            Probe::plain(Tcp(SYN), DrainingVip),
            Probe::plain(Tcp(SYN), Node).at_port(LIMITED_PORT),
            Probe::plain(Tcp(ACK), Node),
            Probe::plain(Tcp(ACK), SettledVip),
            Probe::plain(Udp, Node).at_port(CLOSED_PORT),
            Probe::plain(Udp, Node).at_port(UDP_PORTS[0]),
            Probe::plain(Ping, Node),
        ];
        floods.extend(usual_floods.into_iter().filter(|_| random.random_bool(FLOOD_PROBABILITY)));
        floods.extend((0..RANDOM_FLOODS).map(|_| Probe::random(random)));
        State { variant, floods }
    }

    /// `other_build` is a directory with programs to run instead of this build's.
    pub fn reach(&self, other_build: Option<&Path>) -> anyhow::Result<FrozenSite> {
        let mut site = Site::start(self.variant, other_build)?;
        let began = Instant::now();
        while began.elapsed() < FLOOD_TIME {
            for flood in &self.floods {
                site.send_burst(&flood.frame(), &flood.flows())?;
            }
        }
        let mitigations = site.mitigations()?;
        site.freeze();
        let armed = mitigations.iter().filter(|status| !status.armed_by.is_empty()).count();
        let mined = mitigations.iter().filter(|status| status.armed_by.is_empty());
        let mined = mined.map(|status| status.rules.len()).sum();
        Ok(FrozenSite { site, variant: self.variant, armed, mined })
    }
}

impl fmt::Display for FrozenSite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} armed, {} mined", self.armed, self.mined)?;
        if self.variant.rules != 0 {
            write!(f, ", {} rules", self.variant.rules)?;
        }
        if self.variant.has_firewall {
            write!(f, ", firewall")?;
        }
        Ok(())
    }
}
