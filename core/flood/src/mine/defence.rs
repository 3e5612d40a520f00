//! Chooses a defence for a flood that has no pattern.
//!
//! A defence matches ordinary traffic too. The data plane tells the two apart by behaviour: clients answer a challenge, retry, or are
//! answered. This file proposes the rules, and `defence/judge.rs` tests whether each is safe.

mod judge;

use std::net::IpAddr;

use sluice_policy::Defence;
use sluice_policy::pattern::Connection;

use crate::mine::candidate::{Candidate, Origin, Seed};
use crate::mine::condition::{Condition, MAX_U16, gaps};
use crate::mine::field::Field;
use crate::mine::packet::{ACK, Packet, RST, SYN, TCP, UDP};
use crate::mine::pattern::Pattern;
use crate::mine::{counts, library};

/// A defence must cover this share of the attack sample, and this many packets.
const MIN_SHARE: f64 = 0.15;
const MIN_PACKETS: usize = 40;
/// A defence is narrowed to a port or to sources that have this share of its packets.
const MOST: f64 = 0.8;
/// A ban lists at most this many sources, each with at least this many samples.
const HEAVY_SOURCES: usize = 16;
const HEAVY_SAMPLES: usize = 8;
/// A rule for a flood at random ports leaves out this many of the ports in use.
const USED_PORTS: usize = 24;

/// The state of the attacked target.
#[derive(Clone, Copy, Default)]
pub struct Situation<'a> {
    /// Its ordinary packets from before the anomaly.
    pub baseline: &'a [Packet],
    /// Its later packets that are not part of the anomaly.
    pub recent: &'a [Packet],
    /// The packets per second that the baseline stands for.
    pub usual_rate: f64,
    pub disabled: &'a [Defence],
    /// The anomaly has lasted long enough for slow answers to be seen.
    pub is_lasting: bool,
    /// The traffic may have been there all along.
    pub is_early: bool,
    /// The failsafe passes the packets, so only a rule that lets every real client in has an effect.
    pub is_at_failsafe: bool,
    /// The miner has found a pattern for the SYNs, so they are not those of clients.
    pub has_pattern: bool,
}

/// Returns the mildest defence that covers a large part of `attack`, which has no wanted packets.
pub fn defend(attack: &[Packet], situation: &Situation) -> Option<Pattern> {
    let all: Vec<&Packet> = attack.iter().collect();
    let is_ipv6 = counts::majority(&all, Field::Family)?.0 == 6;
    let proposal = |defence, name: &str, protocol: u8, flags: Option<(u8, u8)>, connection| {
        let flags = flags.map(|(mask, set)| Condition::equal(Field::TcpFlags(mask), set));
        let family = Condition::equal(Field::Family, if is_ipv6 { 6u8 } else { 4 });
        let conditions =
            [family, Condition::equal(Field::Protocol, protocol)].into_iter().chain(flags).collect();
        let seed = Seed { origin: Origin::Frequent, conditions, name: Some(name.to_owned()) };
        Proposal { defence, connection, candidate: Candidate::new(seed, &all), sources: Vec::new() }
    };
    let (unknown, unrequested) = (Some(Connection::Unknown), Some(Connection::Unrequested));
    let is_large =
        |members: usize| members >= MIN_PACKETS && counts::share(members, attack.len()) >= MIN_SHARE;
    let accept = |proposal: Proposal| {
        (!situation.disabled.contains(&proposal.defence) && is_large(proposal.candidate.members.len()))
            .then_some(())?;
        let spared = judge::spared_sources(&proposal, situation)?;
        let Proposal { defence, connection, candidate, sources } = proposal;
        let pattern = Pattern::new(&candidate, attack, situation.baseline, true);
        Some(pattern.into_defence(defence, connection, sources).sparing(spared))
    };
    // These two cost clients no retry.
    let reflection =
        proposal(Defence::UnrequestedUdp, "unrequested-udp", UDP, None, unrequested).of_reflectors();
    let ban = proposal(Defence::HeavySources, "heavy-sources", UDP, None, None)
        .at_service()
        .of_heavy_sources(situation);
    let mut others = [
        proposal(Defence::SynChallenge, "syn-challenge", TCP, Some((SYN | ACK | RST, SYN)), None)
            .at_service(),
        proposal(Defence::OutOfStateTcp, "out-of-state-tcp", TCP, Some((SYN, 0)), unknown).at_service(),
        proposal(
            Defence::OutOfStateTcp,
            "unrequested-syn-ack",
            TCP,
            Some((SYN | ACK, SYN | ACK)),
            unrequested,
        ),
        proposal(Defence::UnrequestedUdp, "unknown-udp", UDP, None, unknown)
            .at_service()
            .beside_services(situation),
    ];
    others.sort_by_key(|proposal| std::cmp::Reverse(proposal.candidate.members.len()));
    reflection.into_iter().chain(ban).chain(others).find_map(accept)
}

struct Proposal<'a> {
    defence: Defence,
    connection: Option<Connection>,
    candidate: Candidate<'a>,
    /// Empty means any source.
    sources: Vec<IpAddr>,
}

impl<'a> Proposal<'a> {
    /// Narrows it to the attacked port, if there is only one.
    fn at_service(mut self) -> Proposal<'a> {
        if let Some(port) = self.main_port(Field::DestinationPort) {
            self.candidate.narrow(Condition::equal(Field::DestinationPort, port));
        }
        self
    }

    /// Leaves the ports in use out of a rule for a flood at random ports.
    fn beside_services(mut self, situation: &Situation) -> Proposal<'a> {
        let Candidate { conditions, members, .. } = &self.candidate;
        let busiest = counts::values(members, Field::DestinationPort).first().map_or(0, |(_, count)| *count);
        if counts::share(busiest, members.len()) < 0.1 {
            let ordinary = situation.baseline.iter().chain(situation.recent);
            let ordinary: Vec<&Packet> = ordinary.filter(|packet| conditions.holds(packet)).collect();
            let used = counts::values(&ordinary, Field::DestinationPort).into_iter().take(USED_PORTS);
            let used = used.filter(|(_, count)| *count > 1).map(|(port, _)| (port, port)).collect();
            self.candidate.narrow(Condition::within(Field::DestinationPort, gaps((0, MAX_U16), used)));
        }
        self
    }

    /// Narrows it to the replies of a reflection vector, if the flood consists of them.
    fn of_reflectors(mut self) -> Option<Proposal<'a>> {
        let vector = library::find(self.main_port(Field::SourcePort)?)?;
        vector.ports().into_iter().for_each(|condition| self.candidate.narrow(condition));
        Some(self)
    }

    /// Narrows it to the few sources that send most of it, if there are such. A client of the target is never among them, because
    /// its address may be forged.
    fn of_heavy_sources(mut self, situation: &Situation) -> Option<Proposal<'a>> {
        let members = &mut self.candidate.members;
        let is_client = |source: IpAddr| {
            situation.baseline.iter().any(|packet| packet.source == source && packet.reaction.is_reply())
        };
        let heaviest = counts::sources(members).into_iter().take(HEAVY_SOURCES);
        let heavy = heaviest.filter(|(source, count)| {
            *count >= HEAVY_SAMPLES.max(members.len() / 100) && !is_client(*source)
        });
        self.sources = heavy.map(|(source, _)| source).collect();
        self.sources.sort_unstable();
        let before = members.len();
        members.retain(|packet| self.sources.contains(&packet.source));
        (counts::share(members.len(), before) >= MOST && !situation.is_at_failsafe).then_some(self)
    }

    fn main_port(&self, field: Field) -> Option<u32> {
        let members = &self.candidate.members;
        let (port, count) = counts::majority(members, field)?;
        (counts::share(count, members.len()) >= MOST).then_some(port)
    }
}
