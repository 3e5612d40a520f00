//! Turns agents' batches and the fleet status into the events of one capture.

use std::collections::HashMap;

use sluice_index::ObjectKey;
use sluice_proto::v1::{CaptureBatch, CaptureCoverage, CaptureEvent, PacketOrigin};

use crate::fleet_status::FleetStatus;

pub struct Events {
    /// The number of packets until the caller's count is reached.
    remaining: u64,
    totals: HashMap<String, Totals>,
    /// The coverage of each node that was last sent to the caller.
    coverage: HashMap<String, CaptureCoverage>,
    /// The key of each policy, by uid. A policy keeps its name here after it is deleted.
    policies: HashMap<String, ObjectKey>,
}

/// A node's totals after its last batch.
#[derive(Clone, Copy, Default)]
struct Totals {
    run: u64,
    sent: u64,
    lost: u64,
    suppressed: u64,
}

impl Events {
    /// A `count` of 0 sets no limit.
    pub fn new(count: u64) -> Events {
        let remaining = if count == 0 { u64::MAX } else { count };
        Events { remaining, totals: HashMap::new(), coverage: HashMap::new(), policies: HashMap::new() }
    }

    pub fn is_complete(&self) -> bool {
        self.remaining == 0
    }

    /// Updates the node's totals, and returns the batch's event. Returns `None` if the batch has nothing new.
    pub fn of_batch(
        &mut self,
        fleet: &FleetStatus,
        node: String,
        batch: CaptureBatch,
    ) -> Option<CaptureEvent> {
        let CaptureBatch { id: _, run, sent_before, lost, suppressed, coverage, mut origins, mut packets } =
            batch;
        let previous = self.totals.get(&node).copied().filter(|totals| totals.run == run).unwrap_or_default();
        // A batch that a later one has overtaken is already counted as lost.
        if sent_before < previous.sent {
            return None;
        }
        let lost_in_transit = sent_before - previous.sent;
        let sent = sent_before.saturating_add(packets.len() as u64);
        self.totals.insert(node.clone(), Totals { run, sent, lost, suppressed });

        packets.truncate(usize::try_from(self.remaining).unwrap_or(usize::MAX));
        self.remaining -= packets.len() as u64;
        for origin in &mut origins {
            self.set_policy_names(fleet, origin);
        }

        let newly_lost = lost.saturating_sub(previous.lost).saturating_add(lost_in_transit);
        let newly_suppressed = suppressed.saturating_sub(previous.suppressed);
        let coverage = coverage.and_then(|coverage| self.record_coverage(&node, coverage));
        let has_news = !packets.is_empty() || newly_lost > 0 || newly_suppressed > 0 || coverage.is_some();
        has_news.then_some(CaptureEvent {
            node,
            origins,
            packets,
            lost: newly_lost,
            suppressed: newly_suppressed,
            coverage,
        })
    }

    /// Returns an event for each selected node with a new reason why it cannot capture. No `nodes` selects all.
    pub fn obstacles(
        &mut self,
        fleet: &FleetStatus,
        nodes: &[String],
        is_busy: impl Fn(&str) -> bool,
    ) -> Vec<CaptureEvent> {
        let selected: Vec<&String> = if nodes.is_empty() {
            fleet.nodes.keys().chain(&fleet.without_agent).collect()
        } else {
            nodes.iter().collect()
        };

        let mut events = Vec::new();
        for node in selected {
            let Some(problem) = obstacle(fleet, node, &is_busy) else { continue };
            let coverage = self.record_coverage(node, CaptureCoverage { interfaces: Vec::new(), problem });
            if coverage.is_some() {
                events.push(CaptureEvent { node: node.clone(), coverage, ..CaptureEvent::default() });
            }
        }
        events
    }

    /// Records the node's coverage, and returns it if the caller does not have it yet.
    fn record_coverage(&mut self, node: &str, coverage: CaptureCoverage) -> Option<CaptureCoverage> {
        let before = self.coverage.insert(node.to_owned(), coverage.clone());
        (before.as_ref() != Some(&coverage)).then_some(coverage)
    }

    /// Overwrites the policies' kinds and names, so that an agent cannot choose them.
    fn set_policy_names(&mut self, fleet: &FleetStatus, origin: &mut PacketOrigin) {
        let key = self.key_of(fleet, &origin.policy_uid);
        origin.kind = key.map_or_default(|key| key.kind.to_string());
        origin.namespace = key.map_or_default(|key| key.namespace.clone());
        origin.policy = key.map_or_default(|key| key.name.clone());
        if let Some(rule) = &mut origin.would_drop {
            rule.policy = self.key_of(fleet, &rule.policy_uid).map_or_default(|key| key.name.clone());
        }
    }

    fn key_of(&mut self, fleet: &FleetStatus, uid: &str) -> Option<&ObjectKey> {
        if !uid.is_empty()
            && !self.policies.contains_key(uid)
            && let Some((key, _)) = fleet.objects.iter().find(|(_, (input, _))| input.uid == uid)
        {
            self.policies.insert(uid.to_owned(), key.clone());
        }
        self.policies.get(uid)
    }
}

/// Returns the reason why the node cannot capture, if there is one.
fn obstacle(fleet: &FleetStatus, node: &str, is_busy: impl Fn(&str) -> bool) -> Option<String> {
    if !fleet.nodes.get(node).is_some_and(|state| state.connected) {
        return Some("no agent is connected: see `kubectl sluice nodes`".into());
    }
    is_busy(node).then(|| "another capture is running: this one starts when that one ends".into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use sluice_proto::v1::CapturedPacket;
    use sluice_status::NodeState;

    use super::*;

    /// Returns the event's packets, lost packets and suppressed packets.
    fn deliver(events: &mut Events, run: u64, totals: [u64; 3], packets: usize) -> Option<(usize, u64, u64)> {
        let ([sent_before, lost, suppressed], packets) = (totals, vec![CapturedPacket::default(); packets]);
        let batch = CaptureBatch { run, sent_before, lost, suppressed, packets, ..CaptureBatch::default() };
        let event = events.of_batch(&FleetStatus::default(), "edge-1".into(), batch)?;
        Some((event.packets.len(), event.lost, event.suppressed))
    }

    #[test]
    fn packets_of_missing_batches_count_as_lost() {
        let mut events = Events::new(0);
        assert_eq!(deliver(&mut events, 1, [0, 2, 5], 10), Some((10, 2, 5)));
        assert_eq!(deliver(&mut events, 1, [10, 2, 5], 0), None);
        assert_eq!(deliver(&mut events, 1, [17, 3, 9], 1), Some((1, 7 + 1, 4)));
        assert_eq!(deliver(&mut events, 1, [10, 2, 5], 7), None, "it arrives late");
        assert_eq!(deliver(&mut events, 2, [0, 0, 1], 4), Some((4, 0, 1)), "the agent has restarted");
    }

    #[test]
    fn the_count_cuts_the_last_batch() {
        let mut events = Events::new(5);
        assert_eq!((deliver(&mut events, 1, [0; 3], 3), events.is_complete()), (Some((3, 0, 0)), false));
        assert_eq!((deliver(&mut events, 1, [3, 0, 0], 3), events.is_complete()), (Some((2, 0, 0)), true));
    }

    #[test]
    fn each_node_that_cannot_capture_is_named_once() {
        let mut fleet = FleetStatus::default();
        for (node, connected) in [("busy", true), ("gone", false), ("well", true)] {
            let state = NodeState { connected, ..NodeState::default() };
            fleet.nodes.insert(node.into(), Arc::new(state));
        }
        let problems = |events: &mut Events, nodes: &[String]| -> Vec<String> {
            let found = events.obstacles(&fleet, nodes, |node| node == "busy").into_iter();
            found.map(|event| format!("{}: {}", event.node, event.coverage.unwrap().problem)).collect()
        };
        let mut events = Events::new(0);
        let gone = "gone: no agent is connected: see `kubectl sluice nodes`";
        assert_eq!(problems(&mut events, &["gone".into(), "well".into()]), [gone]);
        let busy = "busy: another capture is running: this one starts when that one ends";
        assert_eq!(problems(&mut events, &[]), [busy]);
    }
}
