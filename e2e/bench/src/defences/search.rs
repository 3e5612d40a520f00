//! Searches for the costliest packets, on nodes in generated states.
//!
//! Short runs rank random packets and mutations of the costliest. Full runs then measure the winners beside `xdp_synproxy`.

mod probe;
mod state;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::Serialize;

use super::packets::{Kind, Packet};
use super::peer::Peer;
use super::site::Site;
use super::timing::Ratio;
use crate::median;
use crate::report::Table;
use probe::{Probe, RST, SYN, Target, Transport, pick};
use state::{FrozenSite, State};

pub const STATES: usize = 6;
const LISTED: usize = 10;
/// The first half of this time goes to random packets, and the second to mutations.
const SEARCH_TIME: Duration = Duration::from_secs(16);
/// A node's own rules end a minute after its agent.
const FROZEN_TIME: Duration = Duration::from_secs(55);
/// Mutations start from this many of the costliest packets, and the winners are among them.
const PARENTS: usize = 12;
const WINNERS: usize = 3;
/// A simpler packet replaces a winner if it has at least this share of its cost.
const AS_COSTLY: f64 = 0.92;
const SHORT_RUN: u32 = 10_000;
const FULL_RUN: u32 = 800_000;
const ROUNDS: usize = 3;
/// No TCP segment should cost more than the peer's SYN, and no RST more than the peer's RST.
const TARGET: f64 = 1.0;

#[derive(Debug, Serialize)]
pub struct CostlyPacket {
    pub packet: String,
    pub node: String,
    pub nanoseconds: f64,
    pub to_peers_syn: Ratio,
    pub is_tcp: bool,
}

/// The costs of the usual floods in one state, as multiples of the same packet in the peer.
#[derive(Debug, Serialize)]
pub struct UsualPackets {
    pub node: String,
    pub syn: Ratio,
    pub rst: Ratio,
}

#[derive(Debug, Default, Serialize)]
pub struct Results {
    pub tried: usize,
    pub costliest: Vec<CostlyPacket>,
    pub states: Vec<UsualPackets>,
}

/// `other_build` is a directory with programs to run instead of this build's.
pub fn run(states: usize, seed: u64, other_build: Option<&Path>) -> anyhow::Result<Results> {
    let mut results = Results::default();
    let peer = Peer::load()?;
    for number in 0..states {
        eprintln!("search: state {} of {states}", number + 1);
        let mut random = StdRng::seed_from_u64(seed + number as u64);
        let node = State::generate(number, &mut random).reach(other_build)?;
        let frozen_at = Instant::now();
        let ranked = rank(&node.site, &mut random)?;
        results.tried += ranked.len();
        results.measure(&node, &peer, &winners(&node.site, &ranked)?)?;
        ensure!(frozen_at.elapsed() < FROZEN_TIME, "the node's rules have ended during the search");
    }
    results.costliest.sort_by(|one, other| other.to_peers_syn.median.total_cmp(&one.to_peers_syn.median));
    results.costliest.truncate(LISTED);
    Ok(results)
}

/// Returns the lower of two short runs, because an interruption only adds time.
fn estimate(site: &Site, probe: Probe) -> anyhow::Result<f64> {
    site.frozen_cost(&probe.frame(), &probe.flows(), &[SHORT_RUN; 2])
}

/// Returns the tried packets with their estimated costs, the costliest first.
fn rank(site: &Site, random: &mut StdRng) -> anyhow::Result<Vec<(Probe, f64)>> {
    let mut ranked = Vec::<(Probe, f64)>::new();
    let began = Instant::now();
    while began.elapsed() < SEARCH_TIME {
        let probe = if began.elapsed() < SEARCH_TIME / 2 || ranked.len() < PARENTS {
            Probe::random(random)
        } else {
            let (parent, _) = pick(random, &ranked[..PARENTS]);
            parent.mutated(random)
        };
        if ranked.iter().all(|(tried, _)| *tried != probe) {
            let cost = estimate(site, probe)?;
            ranked.insert(ranked.partition_point(|(_, other)| *other > cost), (probe, cost));
        }
    }
    Ok(ranked)
}

/// Returns the costliest packets without the fields that add no cost. One of them is TCP.
fn winners(site: &Site, ranked: &[(Probe, f64)]) -> anyhow::Result<Vec<Probe>> {
    let costliest_segment = ranked.iter().find(|(probe, _)| probe.is_tcp());
    let mut winners = Vec::new();
    for &(probe, _) in costliest_segment.into_iter().chain(ranked.iter().take(PARENTS)) {
        let cost = estimate(site, probe)?;
        let simplest = probe.simplified(|simpler| Ok(estimate(site, simpler)? >= AS_COSTLY * cost))?;
        if !winners.contains(&simplest) {
            winners.push(simplest);
        }
        if winners.len() == WINNERS {
            break;
        }
    }
    Ok(winners)
}

impl Results {
    fn measure(&mut self, node: &FrozenSite, peer: &Peer, winners: &[Probe]) -> anyhow::Result<()> {
        let site = &node.site;
        let cost = |probe: Probe| site.frozen_cost(&probe.frame(), &probe.flows(), &[FULL_RUN]);
        let usual_cost = |flags| cost(Probe::plain(Transport::Tcp(flags), Target::Node));
        let peer_cost =
            |kind| site.inside(|ingress| peer.cost(Packet { kind, is_v6: false }, ingress, FULL_RUN));

        let [mut peer_syn, mut peer_rst, mut syn, mut rst] = [const { Vec::new() }; 4];
        let mut of_winners = vec![Vec::new(); winners.len()];
        for _ in 0..ROUNDS {
            peer_rst.push(peer_cost(Kind::Rst)?);
            rst.push(usual_cost(RST)?);
            syn.push(usual_cost(SYN)?);
            peer_syn.push(peer_cost(Kind::Syn)?);
            for (&winner, costs) in winners.iter().zip(&mut of_winners) {
                costs.push(cost(winner)?);
            }
        }

        self.states.push(UsualPackets {
            node: node.to_string(),
            syn: Ratio::of(&syn, &peer_syn),
            rst: Ratio::of(&rst, &peer_rst),
        });
        self.costliest.extend(winners.iter().zip(&of_winners).map(|(winner, costs)| CostlyPacket {
            packet: winner.to_string(),
            node: node.to_string(),
            nanoseconds: median(costs.iter().copied()),
            to_peers_syn: Ratio::of(costs, &peer_syn),
            is_tcp: winner.is_tcp(),
        }));
        Ok(())
    }

    pub fn tables(&self) -> [Table; 2] {
        let costly = |(position, costly): (usize, &CostlyPacket)| {
            vec![
                (position + 1).to_string(),
                costly.packet.clone(),
                costly.node.clone(),
                format!("{:.0}", costly.nanoseconds),
                costly.to_peers_syn.against(costly.is_tcp.then_some(TARGET)),
            ]
        };
        let usual = |usual: &UsualPackets| {
            vec![usual.node.clone(), usual.syn.against(Some(TARGET)), usual.rst.against(Some(TARGET))]
        };
        [
            Table {
                heads: vec!["rank", "packet", "node", "ns", "× the peer's SYN"],
                rows: self.costliest.iter().enumerate().map(costly).collect(),
            },
            Table {
                heads: vec!["node under SYNs and RSTs", "SYN / the peer's", "RST / the peer's"],
                rows: self.states.iter().map(usual).collect(),
            },
        ]
    }
}
