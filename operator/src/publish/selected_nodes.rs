//! Notices the nodes that a filter stops selecting although it has not changed. Their labels have.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_crds::Kind;
use sluice_index::rollout::Phase;
use sluice_status::{Event, EventBuilder, Expected, FilterInfo};

use crate::fleet_status::FleetStatus;

/// The nodes of each filter at the last look, by uid.
#[derive(Default)]
pub struct SelectedNodes(BTreeMap<String, Arc<[Expected]>>);

impl SelectedNodes {
    /// Returns an Event for each filter that has lost nodes since the last call.
    pub fn follow(&mut self, fleet_status: &FleetStatus) -> Vec<Event> {
        let mut events = Vec::new();
        let before = std::mem::take(&mut self.0);
        for (key, (input, _)) in &fleet_status.objects {
            if key.kind != Kind::XdpFilter || !input.filter().is_some_and(is_steady) {
                continue;
            }
            self.0.insert(input.uid.clone(), input.nodes.clone());

            let Some(earlier) = before.get(&input.uid) else { continue };
            let generation = input.active_generation.unwrap_or(input.generation);
            let mut lost = lost_nodes(earlier, &input.nodes, generation);
            // A node that has left the fleet has lost no label.
            lost.retain(|node| fleet_status.node_class.contains_key(*node));
            if !lost.is_empty() {
                events.extend(EventBuilder::new(key, &input.uid).of_deselection(&lost));
            }
        }
        events
    }
}

/// An expiry or a rollout also takes a filter off its nodes.
fn is_steady(filter: &FilterInfo) -> bool {
    let is_rolled_out =
        filter.rollout.as_ref().is_none_or(|rollout| matches!(rollout.summary.phase, Phase::Done));
    filter.expired_at.is_none() && is_rolled_out
}

/// Returns the nodes that had this generation and are no longer selected. Both lists are sorted by name.
fn lost_nodes<'a>(before: &'a [Expected], now: &[Expected], generation: i64) -> Vec<&'a str> {
    let is_lost = |earlier: &&Expected| {
        earlier.generation == Some(generation)
            && now.binary_search_by(|selected| selected.node.cmp(&earlier.node)).is_err()
    };
    before.iter().filter(is_lost).map(|earlier| &*earlier.node).collect()
}

#[cfg(test)]
mod tests {
    use sluice_index::ObjectKey;
    use sluice_status::{Detail, NodeCounts, StatusInput};

    use super::*;

    fn fleet_status(generation: i64, selected: &[&str], members: &[&str]) -> FleetStatus {
        let expected = |node: &&str| Expected {
            node: (*node).into(),
            generation: Some(generation),
            ..Expected::default()
        };
        let input = StatusInput {
            generation,
            nodes: selected.iter().map(expected).collect(),
            detail: Detail::Filter(FilterInfo::default()),
            ..StatusInput::default()
        };
        let mut status = FleetStatus::default();
        status.objects.insert(ObjectKey::new(Kind::XdpFilter, "", "edge"), (input, NodeCounts::default()));
        status.node_class.extend(members.iter().map(|node| (node.to_string(), String::new())));
        status
    }

    fn events_after(next: &FleetStatus) -> Vec<Event> {
        let mut selected = SelectedNodes::default();
        assert_eq!(selected.follow(&fleet_status(1, &["a", "b"], &["a", "b"])), []);
        let events = selected.follow(next);
        assert_eq!(selected.follow(next), []);
        events
    }

    #[test]
    fn a_node_that_loses_its_label_causes_one_event() {
        let events = events_after(&fleet_status(1, &["a"], &["a", "b"]));
        let [event] = &events[..] else { panic!("{events:?}") };
        assert_eq!(event.reason, "NodeDeselected");
        assert!(event.warning && event.note.ends_with(": b"), "{event:?}");
    }

    #[test]
    fn an_edit_and_a_removed_node_cause_no_event() {
        assert_eq!(events_after(&fleet_status(2, &["a"], &["a", "b"])), []);
        assert_eq!(events_after(&fleet_status(1, &["a"], &["a"])), []);
    }
}
