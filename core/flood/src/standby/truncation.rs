//! Follows the sources of truncated DNS queries. Real resolvers come back over TCP, and forged sources do not.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;

use ipnet::IpNet;

use super::node::{Node, NodeSample};
use super::waiting::Wait;
use crate::tuning::TUNING;

/// The queries that the data plane truncates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truncated {
    /// A trial, so that a real crowd stays on UDP.
    Few,
    /// The trial waits for its sources.
    None,
    Unknown,
    /// A few regulars show whether TCP port 53 is reachable from outside.
    UnknownAndFewRegulars,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Objection {
    Crowd,
    /// The rule was right, but its flood has ended.
    OnlyClientsRemain,
    TcpIsBlocked,
}

#[derive(Clone)]
pub(super) struct Truncation {
    pub truncated: Truncated,
    /// The node does not see the server's SYN-ACKs, so only a challenge can prove a source.
    pub needs_challenge: bool,
    /// The time that the sources of a trial get.
    wait: Wait,
    /// The address and TTL of each client from before the flood. A flood rarely forges both.
    clients: BTreeSet<(IpAddr, u8)>,
    /// When the queries of such clients were truncated.
    canaries: Vec<i64>,
    probes: VecDeque<(NodeSample, i64)>,
    /// For each of the last probes, its source's network and whether the source has come back.
    outcomes: VecDeque<(IpNet, bool)>,
    /// The probes that have not come back so far.
    missing: usize,
    started: i64,
    reached_at: i64,
    /// Nobody has connected for a while. Either no new resolver has asked, or TCP is blocked.
    pub is_unanswered: bool,
}

impl Truncation {
    pub fn new(
        clients: BTreeSet<(IpAddr, u8)>,
        wait: Wait,
        needs_challenge: bool,
        started: i64,
    ) -> Truncation {
        let (canaries, probes, outcomes) = Default::default();
        Truncation {
            truncated: Truncated::Few,
            needs_challenge,
            wait,
            clients,
            canaries,
            probes,
            outcomes,
            missing: 0,
            started,
            reached_at: started,
            is_unanswered: false,
        }
    }

    pub fn is_trial(&self) -> bool {
        matches!(self.truncated, Truncated::Few | Truncated::None)
    }

    /// Takes the samples that the rule has dropped in one interval. Returns the reason to end the rule, if there is one.
    pub fn tick(
        &mut self,
        dropped: &[NodeSample],
        address: IpAddr,
        is_flooded: bool,
        node: &impl Node,
        now: i64,
    ) -> Option<Objection> {
        let longest = Wait::SlowApplication.milliseconds();
        let is_canary = |one: &&NodeSample| {
            one.packet.question().is_some() && self.clients.contains(&(one.packet.source(), one.packet.ttl))
        };
        let found = dropped.iter().filter(is_canary).take(TUNING.canaries - self.canaries.len());
        self.canaries.extend(found.map(|_| now));
        // Between two pulses only resolvers are truncated.
        let (taken, wait) = if self.is_trial() {
            (TUNING.trial_queries, self.wait.milliseconds())
        } else {
            (is_flooded.into(), longest)
        };
        self.probes.extend(dropped.iter().take(taken).map(|sample| (sample.clone(), now)));
        while let Some((probe, _)) = self.probes.pop_front_if(|(_, at)| now - *at >= wait) {
            let (source, has_returned) = (probe.packet.source(), node.trust_age(&probe).is_some());
            let network = IpNet::new_assert(source, if source.is_ipv4() { 24 } else { 48 }).trunc();
            self.outcomes.push_back((network, has_returned));
            self.missing += usize::from(!has_returned && !self.is_trial());
        }
        self.outcomes.drain(..self.outcomes.len().saturating_sub(2 * TUNING.trial_queries));
        // A busy network exceeds its budget for answers, so its returning sources stand for the others.
        let of_live_networks =
            self.outcomes.iter().filter(|(network, _)| self.outcomes.contains(&(*network, true)));
        let returned = of_live_networks.count() as f64 / self.outcomes.len() as f64;
        if self.is_trial() && self.outcomes.len() < TUNING.trial_queries {
            let has_enough = self.probes.len() + self.outcomes.len() >= TUNING.trial_queries;
            self.truncated = if has_enough { Truncated::None } else { Truncated::Few };
            return (!has_enough && now - self.started > longest).then_some(Objection::Crowd);
        }
        if returned > if self.is_trial() { 1.0 - TUNING.taken_up } else { TUNING.taken_up } {
            return Some(if self.missing > 2 * TUNING.trial_queries {
                Objection::OnlyClientsRemain
            } else {
                Objection::Crowd
            });
        }
        // A handshake proves nothing for long. It may come from a monitor inside the firewall.
        let is_reached = node.has_dns_over_tcp_clients(address);
        if is_reached {
            (self.canaries, self.reached_at) = (Vec::new(), now);
        }
        self.is_unanswered = now - self.reached_at > TUNING.unanswered_ms;
        let last_canary = self.canaries.get(TUNING.canaries - 1);
        let needs_canaries = !is_reached && !self.clients.is_empty() && last_canary.is_none();
        self.truncated = if needs_canaries { Truncated::UnknownAndFewRegulars } else { Truncated::Unknown };
        last_canary.filter(|at| now - **at >= longest).map(|_| Objection::TcpIsBlocked)
    }
}
