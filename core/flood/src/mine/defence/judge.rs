//! Tests whether a defence is safe, and finds the senders that it must spare.
//!
//! The node's reaction must show that it does not want the packets. Silence is the weakest sign, because a service may be slow, down,
//! one-way, or answer by another path.

use std::net::IpAddr;

use sluice_policy::Defence;
use sluice_policy::pattern::Connection;

use super::{Proposal, Situation};
use crate::mine::candidate::Candidate;
use crate::mine::field::Field;
use crate::mine::one_way::{self, MAX_SPARED};
use crate::mine::packet::{Packet, UDP};
use crate::mine::reaction::Reaction;
use crate::mine::{clients, counts};

/// A client that opens this many flows per second would come near the data plane's limit for one source.
const BUSY_FLOWS_PER_SECOND: f64 = 50.0;

/// Returns `None` if the defence is not safe.
pub(super) fn spared_sources(proposal: &Proposal, situation: &Situation) -> Option<Vec<IpAddr>> {
    let Candidate { conditions, members, .. } = &proposal.candidate;
    // Nothing is older than early traffic, so the clients beside it stand in for the baseline.
    let ordinary = if situation.is_early { situation.recent } else { situation.baseline };
    let usual: Vec<&Packet> = ordinary.iter().filter(|packet| conditions.holds(packet)).collect();
    let has_port = conditions.exact(Field::DestinationPort).is_some();
    let served = usual.iter().copied().filter(|packet| has_port && packet.reaction.is_reply()).collect();
    let case = Case { proposal, situation, members, served };
    case.is_unwanted().then_some(())?;
    let mut spared = match proposal.defence {
        Defence::HeavySources => return Some(Vec::new()),
        Defence::SynChallenge => Vec::new(),
        _ => one_way::senders(&usual, members, case.is_of_answers() || !case.served.is_empty() || !has_port)?,
    };
    spared.extend(case.busy_clients().into_iter().take(MAX_SPARED - spared.len()));
    Some(spared)
}

struct Case<'a> {
    proposal: &'a Proposal<'a>,
    situation: &'a Situation<'a>,
    members: &'a [&'a Packet],
    /// The ordinary packets that the attacked service has answered.
    served: Vec<&'a Packet>,
}

impl Case<'_> {
    fn is_unwanted(&self) -> bool {
        let has_port = self.proposal.candidate.conditions.exact(Field::DestinationPort).is_some();
        match (self.proposal.defence, self.proposal.candidate.reactions().typical()) {
            (Defence::SynChallenge, _) if self.situation.has_pattern => true,
            (Defence::SynChallenge, Reaction::Answered) => true,
            // Clients retry at one closed port, and a challenge would only hide the outage from them.
            (Defence::SynChallenge, Reaction::Rejected) => !has_port,
            // A new resolver or NAT also sends much from one address, but its requests differ from each other.
            (Defence::HeavySources, Reaction::Answered) => {
                !self.served.is_empty()
                    && !self.situation.is_early
                    && clients::repeats_contents(self.members)
                    && !self.is_usual_request()
            }
            (_, Reaction::Rejected | Reaction::Unanswered) if self.is_of_answers() => {
                !self.situation.is_early || !clients::is_few_streams(self.members)
            }
            (Defence::OutOfStateTcp, Reaction::Rejected) => true,
            (_, Reaction::Rejected) => {
                !self.situation.is_early || !clients::has_recurring_flows(self.members)
            }
            (_, Reaction::Unanswered) => self.is_ignored(),
            _ => false,
        }
    }

    /// Whether the packets are answers, which no client sends first.
    fn is_of_answers(&self) -> bool {
        self.proposal.connection == Some(Connection::Unrequested)
    }

    /// Whether the node's silence means that it does not want the packets.
    fn is_ignored(&self) -> bool {
        let is_udp = self.proposal.candidate.conditions.protocol() == Some(UDP);
        let is_served = !self.served.is_empty();
        let are_lasting = clients::has_recurring_flows(self.members);
        let resemble_clients = is_served && (!is_udp || clients::speaks_protocol(self.members, &self.served));
        if self.situation.is_early {
            // The kernel limits its ICMP errors, so a closed port rejects only a few packets of a flood.
            let is_closed =
                self.members.iter().filter(|packet| packet.reaction == Reaction::Rejected).count() >= 3;
            !are_lasting && !resemble_clients && (is_closed || is_served)
        } else if resemble_clients && self.proposal.defence != Defence::OutOfStateTcp {
            // The service may be slow or frozen. Its clients then repeat their packets, or have been here before.
            self.situation.is_lasting
                && !self.come_from_clients()
                && (!are_lasting || !self.proposal.sources.is_empty())
        } else {
            !are_lasting || is_served
        }
    }

    /// Whether the service's clients send the same bytes too, as in a status query.
    fn is_usual_request(&self) -> bool {
        let requests = counts::ranked(self.members.iter().map(|packet| packet.payload.bytes()));
        self.served
            .iter()
            .any(|packet| requests.first().is_some_and(|(bytes, _)| packet.payload.bytes() == *bytes))
    }

    fn come_from_clients(&self) -> bool {
        let clients: std::collections::BTreeSet<IpAddr> =
            self.served.iter().map(|packet| packet.source).collect();
        self.members.iter().filter(|packet| clients.contains(&packet.source)).count() * 2 > self.members.len()
    }

    /// Returns the proxies and resolvers that open many flows, unless the flood has their addresses.
    fn busy_clients(&self) -> Vec<IpAddr> {
        let Situation { baseline, usual_rate, .. } = self.situation;
        let opens_flow = |packet: &&Packet| match packet.protocol {
            UDP => packet.reaction != Reaction::Wanted,
            _ => packet.reaction == Reaction::Accepted,
        };
        let openers = counts::sources(&self.served.iter().copied().filter(opens_flow).collect::<Vec<_>>());
        let is_busy = |count: usize| {
            count >= 10 && counts::share(count, baseline.len()) * usual_rate >= BUSY_FLOWS_PER_SECOND
        };
        let busy: Vec<IpAddr> =
            openers.into_iter().filter(|(_, count)| is_busy(*count)).map(|(source, _)| source).collect();
        let forged = self.members.iter().filter(|packet| busy.contains(&packet.source)).count();
        if forged * 4 > self.members.len() { Vec::new() } else { busy }
    }
}
