//! Drops the first datagram of each new flow at a port that answers its clients, and admits its retry.
//!
//! Only clients that never retry need the trickle. A server that keeps sending to a trickled source holds a slot for it. The trickle
//! would keep such a server full, so it stops.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::mine::{DNS_PORT, Reaction};
use crate::standby::armed::{Armed, ArmedKind, Ending, Tested};
use crate::standby::defence::{Arrival, Case, Context, Defence, Judged, Suspicion};
use crate::standby::excess::{Excess, ExcessSample};
use crate::standby::knowledge::Knowledge;
use crate::standby::node::{Node, NodeSample};
use crate::standby::rule::Rule;
use crate::standby::senders::Senders;
use crate::standby::signs::Sign;
use crate::standby::traffic::Traffic;
use crate::standby::waiting::Wait;
use crate::tuning::TUNING;

/// The trickle stops for this long once a server holds a slot. Game servers free an unused slot sooner.
const SESSION_TIMEOUT_MS: i64 = 60_000;
/// The dropped packets of each interval whose flows are watched for a retry.
const WATCHED_DROPS: usize = 3;

#[derive(Default)]
pub struct RetryTest;

impl Defence for RetryTest {
    fn suspect(&self, arrival: &Arrival, knowledge: &Knowledge, node: &dyn Node) -> Option<Suspicion> {
        let port = arrival.passed_udp_port()?;
        let address = arrival.sample.packet.destination();
        if !knowledge.signs.has(Sign::Serves(address, port)) {
            return None;
        }
        // The test delays every new client. The leader may find a pattern that delays none.
        let waits_longer = node.has_leader() || knowledge.signs.has(Sign::IsSlow(address, port));
        Some(Suspicion {
            // Another address may receive a one-way stream at the same port.
            wide: Some(Rule { target: address.into(), traffic: Traffic::Junk { port } }),
            wait: if waits_longer { Wait::SlowApplication } else { Wait::Application },
            silence_ms: node.silence_of(port).unwrap_or(0),
        })
    }

    /// Notes how fast a port answers.
    fn learn(&mut self, judged: &Judged, context: &mut Context) {
        let packet = &judged.sample.packet;
        let Some(port) = judged.udp_port() else { return };
        if !packet.reaction().is_reply() {
            return;
        }
        let is_slow = Sign::IsSlow(packet.destination(), port);
        match judged.wait {
            // The sample had no answer after its first wait.
            Wait::SlowApplication if judged.suspected.is_none() => {
                context.knowledge.signs.see(is_slow, context.now)
            }
            Wait::Application => context.knowledge.signs.forget(is_slow),
            _ => {}
        }
    }

    /// Each answer offsets several ignored datagrams, so that an overloaded server gets no rule.
    fn load(&mut self, sample: &NodeSample, _: &mut Excess, knowledge: &Knowledge, _: i64) -> f64 {
        let weight = match sample.packet.reaction() {
            Reaction::Unknown => 0.0,
            reaction if reaction.is_reply() => 1.0 - 1.0 / TUNING.overload_answer_share,
            _ => 1.0,
        };
        weight * knowledge.load_of(sample)
    }

    fn clients_to_spare(&self, rule: &Rule, senders: &Senders) -> BTreeSet<IpAddr> {
        senders.busy(rule)
    }

    fn propose(&self, case: &mut Case) -> Option<Armed> {
        if is_answering_late(case) || !case.is_server_running() || is_truncated(case) {
            return None;
        }
        let mut answers = Answers::default();
        let mut armed = case.armed_rule().ended_by(move |armed, tested| answers.tick(armed, tested));
        let passed_lengths = case.knowledge.requests.rare_lengths(&case.proposal).unwrap_or_default();
        armed.kind = ArmedKind::RetryTest { passed_lengths };
        Some(armed)
    }
}

/// Whether the server has answered the samples after they were judged. A server whose queue grows answers ever later.
fn is_answering_late(case: &Case) -> bool {
    let answered = case.excess.samples.iter().filter(|ExcessSample { sample, arrived }| {
        sample.flow.is_some_and(|flow| case.node.reaction(flow, case.now - arrived).is_reply())
    });
    answered.count() as f64 >= TUNING.overload_answer_share * case.proposal.samples.len() as f64
}

/// Whether the port is that of DNS, and the target already has a truncation.
fn is_truncated(case: &Case) -> bool {
    let rule = case.proposal.rule;
    let truncation = Rule { traffic: Traffic::Queries, ..rule };
    rule.traffic.port() == Some(DNS_PORT) && case.armed.iter().any(|armed| armed.rule == truncation)
}

/// The node's answers to the trickle.
#[derive(Default)]
struct Answers {
    pending: Vec<Trickled>,
    /// One bit for each of the last outcomes, set if the node answered once.
    answered: u8,
    /// The trickle stops until this time.
    closed_until: i64,
}

/// A trickled packet whose outcome is open.
struct Trickled {
    flow: u64,
    arrived: i64,
    is_during_flood: bool,
}

impl Answers {
    /// Stops the trickle while the server may hold a slot for it. Lifts the rule if the node accepts or answers most tested packets.
    fn tick(&mut self, armed: &mut Armed, tested: &Tested) -> Option<Ending> {
        for flow in tested.trickled.iter().filter_map(|sample| sample.flow) {
            self.pending.push(Trickled { flow, arrived: tested.now, is_during_flood: tested.is_flooded });
        }
        let has_pending_answer = self.resolve_pending(tested.node, tested.now);
        let has_recent_single_answer = self.answered != 0;
        let may_hold_slot = has_pending_answer && !has_recent_single_answer;
        armed.has_trickle = tested.now >= self.closed_until && !may_hold_slot;

        // The node accepts the flow of a dropped packet only if its sender retries.
        let watched = &tested.dropped[..tested.dropped.len().min(WATCHED_DROPS)];
        let ending = armed.follow(watched, tested);
        let is_mostly_answered =
            f64::from(self.answered.count_ones()) >= TUNING.false_positive_share * f64::from(u8::BITS);
        ending.or(is_mostly_answered.then_some(Ending::Lifted))
    }

    /// Notes the outcomes that are final. Returns true if the node has answered a packet that is still pending.
    fn resolve_pending(&mut self, node: &dyn Node, now: i64) -> bool {
        let mut has_pending_answer = false;
        self.pending.retain(|packet| {
            let age_ms = now - packet.arrived;
            let reaction = node.reaction(packet.flow, age_ms);
            if reaction == Reaction::Accepted {
                self.answered = 0;
                self.closed_until = now + SESSION_TIMEOUT_MS;
                return false;
            }
            if age_ms < Wait::SlowApplication.milliseconds() {
                has_pending_answer |= reaction.is_reply();
                return true;
            }
            let is_answered = packet.is_during_flood && reaction.is_reply();
            self.answered = self.answered << 1 | u8::from(is_answered);
            false
        });
        has_pending_answer
    }
}
