//! Computes verdicts with the reference interpreter.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use sluice_address_set::AddressSet;
use sluice_balance::rings::Rings;
use sluice_interpret::packet::{Packet, Transport};
use sluice_interpret::{
    AtVip, Considered, ControlPeer, DEFAULT_NAME, ESTABLISHED_NAME, Failsafe, FailsafeReason, Limits,
    MALFORMED_NAME, NodeContext, Outcome, Service, Stage, Verdict, evaluate, evaluate_at, explain,
};
use sluice_plan::NEVER_BANNED;
use sluice_policy::Balancer;

use super::INTERFACE;
use super::balanced::{Balanced, ring_and_flow};
use super::decision::{Decider, Decision};
use crate::args::NodeArgs;
use crate::compile;
use crate::policies::Policies;

/// The most bytes that an ICMP error quotes up to the end of the ports: an IPv4 header with options, and both ports.
const MAX_QUOTED_BYTES: usize = 64;

pub struct Interpreter {
    node: NodeContext,
    /// The node with only its failsafe, unless its addresses are known.
    without_rules: Option<NodeContext>,
    rings: Rings,
    limits: RefCell<Limits>,
}

/// A decision with the steps that led to it.
pub struct Explanation<'w> {
    pub decision: Decision,
    /// The reason, if the failsafe passed the packet.
    pub failsafe_reason: Option<FailsafeReason>,
    pub considered: Vec<Considered<'w>>,
    pub balanced: Option<Balanced>,
}

impl Interpreter {
    pub fn new(policies: &Policies, place: &NodeArgs) -> Interpreter {
        let failsafe = policies.fleet.node_failsafe();
        let peers = failsafe
            .control_endpoints
            .iter()
            .map(|endpoint| ControlPeer { address: endpoint.address, port: endpoint.port });
        let node = NodeContext {
            filters: policies.filters.clone(),
            hook: place.hook.into(),
            queue: place.queue,
            services: policies.balancers.iter().cloned().map(Service::all_healthy).collect(),
            failsafe: Some(Failsafe {
                ports: failsafe.ports.clone(),
                assumes_own_addresses: place.node_address.is_empty(),
                within_rate: true,
                control_peers: peers.collect(),
                disabled: failsafe.disabled.clone(),
            }),
            node_addresses: place.node_address.clone(),
            default_route: Vec::new(),
            outward: Vec::new(),
            connections: BTreeSet::new(),
            sets: policies.sets.clone(),
        };
        let limits = RefCell::default();
        let without_rules = place.node_address.is_empty().then(|| NodeContext {
            hook: node.hook,
            services: node.services.clone(),
            failsafe: node.failsafe.clone(),
            sets: [(NEVER_BANNED.to_owned(), node.sets.get(NEVER_BANNED).cloned().unwrap_or_default())]
                .into(),
            ..NodeContext::default()
        });
        Interpreter {
            node,
            without_rules,
            limits,
            rings: compile::rings(policies).into_iter().flatten().collect(),
        }
    }

    /// Parses a frame as the simulated hook sees it.
    pub fn parse<'f>(&self, frame: &'f [u8]) -> Packet<'f> {
        Packet::parse_at(self.node.hook, frame).on_queue(self.node.queue)
    }

    /// Decides as if the frame were within every rate limit.
    pub fn decide(&self, frame: &[u8]) -> Decision {
        self.decision(evaluate(&self.node, INTERFACE, frame))
    }

    /// Like [`Interpreter::decide`], with other contents of the address sets.
    pub fn decide_with_sets(&mut self, frame: &[u8], sets: BTreeMap<String, AddressSet>) -> Decision {
        let original_sets = std::mem::replace(&mut self.node.sets, sets);
        let decision = self.decide(frame);
        self.node.sets = original_sets;
        decision
    }

    /// Decides with rate limits that count the earlier frames.
    pub fn decide_at(&self, frame: &[u8], time: Duration) -> Decision {
        let outcome = evaluate_at(&self.node, INTERFACE, frame, time, &mut self.limits.borrow_mut());
        self.decision(outcome)
    }

    pub fn explain(&self, frame: &[u8]) -> Explanation<'_> {
        let (outcome, considered) = explain(&self.node, INTERFACE, frame);
        let balanced = match (self.balancer(&outcome), outcome.at_vip) {
            (Some(balancer), Some(at_vip)) => Some(Balanced::of(balancer, at_vip, &self.rings)),
            _ => None,
        };
        Explanation { failsafe_reason: outcome.kept, decision: self.decision(outcome), considered, balanced }
    }

    /// Whether the failsafe covers the frame, and the user has not named the node's addresses.
    pub fn assumes_failsafe(&self, frame: &[u8]) -> bool {
        self.without_rules.as_ref().is_some_and(|node| evaluate(node, INTERFACE, frame).kept.is_some())
    }

    /// Returns the offset after the last byte that can affect the verdict. That covers the headers, the bytes that rules read,
    /// and the packet that an ICMP error quotes to a balancer.
    pub fn reads_to(&self, packet: &Packet) -> usize {
        let mut end = packet.headers;
        for rule in self.node.filters.iter().flat_map(|filter| &filter.rules) {
            for payload_match in &rule.matches.payload {
                end = end.max(packet.payload_end(payload_match));
            }
            end = end.max(packet.pattern_ends(&rule.matches.patterns));
        }

        // The types of errors are 3, 4, 11 and 12 in ICMP, and 1 to 4 in ICMPv6.
        let is_icmp_error = matches!(packet.transport, Transport::Icmp { icmp_type: 1..=4 | 11 | 12, .. });
        if is_icmp_error
            && !self.node.services.is_empty()
            && let Some(quote_start) = packet.layers.payload
        {
            end = end.max(quote_start + MAX_QUOTED_BYTES);
        }
        end
    }

    fn decision(&self, outcome: Outcome) -> Decision {
        let verdict = match outcome.verdict {
            Verdict::Pass => "Pass",
            Verdict::Drop if outcome.rejection.is_some() => "Reject",
            Verdict::Drop => "Drop",
            Verdict::Tx => "Tx",
            Verdict::Redirect => "Redirect",
        };

        match outcome.stage {
            Stage::Failsafe => Decision::of_failsafe(
                outcome.audited.map(|audited| decider(&audited.policy.name, audited.name)),
            ),
            Stage::LoadBalancer => Decision {
                verdict,
                stage: "LoadBalancer",
                policy: outcome.policy.map(|policy| policy.name.clone()),
                mode: Some("Enforce"),
                backend: self.backend(&outcome).map(|backend| backend.to_string()),
                ..Decision::default()
            },
            Stage::Filter | Stage::Default | Stage::Malformed | Stage::Established => {
                let decided = outcome.policy.map(|policy| Decider {
                    policy: policy.name.clone(),
                    rule: outcome.rule.map(str::to_owned),
                    stage: match outcome.stage {
                        Stage::Filter => "Filter",
                        Stage::Malformed => "Malformed",
                        Stage::Established => "Established",
                        _ => "Default",
                    },
                });
                let audited = outcome.audited.map(|audited| decider(&audited.policy.name, audited.name));
                Decision::of_filters(verdict, decided, audited, outcome.malformed)
            }
        }
    }

    fn balancer(&self, outcome: &Outcome) -> Option<&Balancer> {
        let mut balancers = self.node.services.iter().map(|service| &service.balancer);
        balancers.find(|balancer| Some(&balancer.object) == outcome.policy)
    }

    fn backend(&self, outcome: &Outcome) -> Option<IpAddr> {
        if outcome.verdict != Verdict::Tx {
            return None;
        }
        let AtVip::Flow { connection, port } = outcome.at_vip? else { return None };
        let (ring, flow) = ring_and_flow(self.balancer(outcome)?, connection, port, &self.rings)?;
        ring.backend(&flow)
    }
}

/// Derives the rule and stage from an entry's counter name.
pub fn decider(policy: &str, name: &str) -> Decider {
    let (rule, stage) = match name {
        DEFAULT_NAME => (None, "Default"),
        MALFORMED_NAME => (None, "Malformed"),
        ESTABLISHED_NAME => (None, "Established"),
        rule => (Some(rule.to_owned()), "Filter"),
    };
    Decider { policy: policy.to_owned(), rule, stage }
}
