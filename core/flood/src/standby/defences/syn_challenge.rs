//! Challenges the sources of SYNs. A SYN counts if its handshake does not complete.
//!
//! Behind a translating load balancer, a flood shares its addresses with clients. The challenge cannot tell the two apart, so the
//! kernel's SYN cookies must handle that flood.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_abi::{limiter, packet_class};

use super::out_of_state_tcp::sees_answers;
use crate::mine::{MAX_SPARED, Packet, Reaction, has_recurring_senders};
use crate::standby::armed::{Armed, Ending, Tested};
use crate::standby::defence::{Arrival, Case, Context, Defence, Suspicion, main_port};
use crate::standby::excess::Excess;
use crate::standby::knowledge::Knowledge;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::rule::Rule;
use crate::standby::senders::Senders;
use crate::standby::signs::Sign;
use crate::standby::traffic::Traffic;
use crate::standby::waiting::{SECOND, Wait};
use crate::tuning::TUNING;

/// A busy source counts as shared for this long after a handshake. The clients behind a load balancer connect more often.
const SHARED_MS: i64 = 10_000;
/// A source is busy with this many samples in one interval.
const MIN_SHARED_SAMPLES: usize = 3;
/// The SYNs of shared sources are left to the kernel up to this rate, at which its cookies still served 99 % of the clients.
const COOKIES_PER_SECOND: f64 = 70_000.0;
/// Each real connection sends a load balancer at least two segments of at most this length.
const SMALL_SEGMENT_BYTES: u32 = 200;
const HANDSHAKES_PER_SMALL_SEGMENT: f64 = 0.5;
/// A limit passes a burst of this many seconds of its capacity.
const CAPACITY_BURST_SECONDS: f64 = limiter::BURST_NS as f64 / 1e9;

#[derive(Default)]
pub struct SynChallenge {
    /// The addresses that many clients share.
    shared: BTreeMap<IpAddr, SharedSource>,
}

#[derive(Default)]
struct SharedSource {
    seen_at: i64,
    /// The load of its failed handshakes in this second.
    failed_load: f64,
}

impl Defence for SynChallenge {
    /// A load balancer that serves no connections itself sees no answers. It offsets the SYNs with the segments that follow them.
    fn observe(&mut self, arrival: &Arrival, context: &mut Context) {
        let sample = arrival.sample;
        let follows_handshake = sample.treatment == Treatment::Balanced
            && arrival.class == packet_class::SEGMENT
            && sample.captured.length <= SMALL_SEGMENT_BYTES;
        if follows_handshake
            && let Some(wide) = wide_rule(&sample.packet, context.knowledge)
            && let Some(excess) = context.excesses.of(wide, Wait::Handshake, context.now)
            && excess.failed_share(context.now).is_none()
        {
            excess.subtract(HANDSHAKES_PER_SMALL_SEGMENT * context.knowledge.load_of(sample));
        }
    }

    fn suspect(&self, arrival: &Arrival, knowledge: &Knowledge, _: &dyn Node) -> Option<Suspicion> {
        let sample = arrival.sample;
        let counts = match sample.treatment {
            Treatment::Passed | Treatment::Balanced => true,
            // The admitted SYNs show whether these are forged.
            Treatment::OverCapacity => !arrival.is_tested && !sample.is_at_backend,
            _ => false,
        };
        if arrival.class != packet_class::SYN || !counts {
            return None;
        }
        Some(Suspicion::of(wide_rule(&sample.packet, knowledge)?, Wait::Handshake))
    }

    fn load(&mut self, sample: &NodeSample, excess: &mut Excess, knowledge: &Knowledge, now: i64) -> f64 {
        if let Some(shared) = self.shared.get_mut(&sample.packet.source()) {
            if sample.packet.reaction() == Reaction::Answered {
                shared.failed_load += knowledge.load_of(sample);
            }
            return 0.0;
        }
        // A load balancer that serves no share itself cannot tell forged SYNs from those that a backend's limit drops.
        let sees_handshakes = sample.treatment != Treatment::Balanced || excess.failed_share(now).is_some();
        let load = if sees_handshakes {
            sample.load(knowledge.threshold_of(&rule_for_service(&sample.packet)))
        } else {
            knowledge.load_of(sample)
        };
        let chance_of_failure = record_outcome(sample, excess, now);
        load * chance_of_failure
    }

    /// A capacity lowers the threshold, but allows longer bursts. Those of distant clients look like failed handshakes at first.
    fn burst_seconds(&self, wide: &Rule, knowledge: &Knowledge) -> f64 {
        if has_low_capacity(wide, knowledge) { CAPACITY_BURST_SECONDS } else { TUNING.excess_seconds }
    }

    fn narrow(&self, _: Traffic, samples: &mut Vec<NodeSample>) -> Traffic {
        Traffic::Syns { port: main_port(samples) }
    }

    fn clients_to_spare(&self, rule: &Rule, senders: &Senders) -> BTreeSet<IpAddr> {
        senders.busy(rule)
    }

    fn propose(&self, case: &mut Case) -> Option<Armed> {
        let is_safe = sees_answers(case) && !is_server_restarting(case);
        is_safe.then(|| case.armed_rule().ended_by(lift_for_clients))
    }

    fn tidy(&mut self, knowledge: &mut Knowledge, _: &dyn Node, now: i64) {
        self.shared.retain(|address, source| {
            if source.failed_load > TUNING.second_vector_share {
                knowledge.signs.confirm(Sign::IsTranslated(*address), now);
            }
            source.failed_load = 0.0;
            now - source.seen_at < SECOND
        });
    }
}

impl SynChallenge {
    /// Yields the sources that every challenge spares.
    pub fn shared_sources(&self) -> impl Iterator<Item = IpAddr> {
        self.shared.keys().copied()
    }

    /// Takes the samples of the last `elapsed_ms`. Returns true if it has found a new shared source.
    pub fn find_shared_sources(
        &mut self,
        samples: &[&NodeSample],
        threshold: u64,
        node: &dyn Node,
        elapsed_ms: i64,
        now: i64,
    ) -> bool {
        let mut syns = BTreeMap::<IpAddr, Vec<&NodeSample>>::new();
        for sample in samples.iter().filter(|sample| sample.packet.is_syn()) {
            syns.entry(sample.packet.source()).or_default().push(sample);
        }
        let shared_before = self.shared.len();
        let mut remaining_cookie_rate = COOKIES_PER_SECOND.max(threshold as f64);
        for (source, source_syns) in syns {
            if source_syns.len() < MIN_SHARED_SAMPLES {
                continue;
            }
            let rate = source_syns.iter().map(|sample| f64::from(sample.rate)).sum::<f64>() * 1e3
                / elapsed_ms as f64;
            let has_room = rate < remaining_cookie_rate
                && (self.shared.len() < MAX_SPARED || self.shared.contains_key(&source));
            if has_room && node.trust_age(source_syns[0]).is_some_and(|age| age < SHARED_MS) {
                remaining_cookie_rate -= rate;
                self.shared.entry(source).or_default().seen_at = now;
            }
        }
        self.shared.len() > shared_before
    }
}

fn rule_for_service(packet: &Packet) -> Rule {
    Rule { target: packet.destination().into(), traffic: Traffic::Syns { port: packet.destination_port() } }
}

/// Returns the rule that names the SYN's excess.
///
/// A service with a low capacity has an excess of its own, so that it does not get other services challenged.
fn wide_rule(packet: &Packet, knowledge: &Knowledge) -> Option<Rule> {
    let service = rule_for_service(packet);
    if has_low_capacity(&service, knowledge) {
        Some(service)
    } else {
        knowledge.rule_for_network(packet, Traffic::Syns { port: None })
    }
}

/// Whether a capacity below the threshold applies to the rule's port.
fn has_low_capacity(rule: &Rule, knowledge: &Knowledge) -> bool {
    knowledge.threshold_of(rule) != knowledge.threshold(rule.target)
}

/// Notes the outcome of a SYN's handshake if the node has seen it. Returns the chance that the SYN counts as failed.
fn record_outcome(sample: &NodeSample, excess: &mut Excess, now: i64) -> f64 {
    match (sample.treatment, sample.packet.reaction()) {
        // The node's own share of a load balancer's connections stands for the others.
        (Treatment::Balanced, Reaction::Unknown) => excess.failed_share(now).unwrap_or(1.0),
        (Treatment::OverCapacity, _) => excess.failed_share(now).unwrap_or(0.0),
        (_, Reaction::Unknown) => 0.0,
        (_, reaction) => {
            let has_failed = !reaction.is_welcome();
            excess.note_handshake(has_failed, now);
            // Only the load balancer can challenge a SYN that comes out of its tunnel.
            if has_failed && !sample.is_at_backend { 1.0 } else { 0.0 }
        }
    }
}

/// Whether the SYNs may come from the clients of a server that restarts. Those are refused, and try again and again.
fn is_server_restarting(case: &Case) -> bool {
    let rule = case.proposal.rule;
    let mut refused = case.proposal.packets();
    refused.retain(|packet| packet.reaction() == Reaction::Rejected);
    let address = rule.target.addr();
    let had_server =
        rule.traffic.port().is_some_and(|port| case.knowledge.signs.has(Sign::Accepts(address, port)));
    had_server && refused.len() * 2 >= case.proposal.samples.len() && has_recurring_senders(&refused)
}

/// Lifts the rule if the node accepts its trickle.
/// A load balancer has no trickle to judge, and lifts it if most sources pass the challenge.
fn lift_for_clients(armed: &mut Armed, tested: &Tested) -> Option<Ending> {
    let admitted = armed.admitted.rate.packets_per_second;
    let dropped = armed.flood.rate.packets_per_second;
    let admits_most = armed.flooded_at == tested.now && admitted > TUNING.false_positive_share * dropped;
    let ending = armed.follow(&tested.trickled, tested);
    if armed.trickle.is_empty() && admits_most { Some(Ending::Lifted) } else { ending }
}
