//! Marks the enforced records whose nodes a user has paused with `sluice-agent pause`.

use sluice_policy::short_list;

use super::Ledger;
use super::standby::MAX_NAMED;
use crate::mitigation::record::{Mitigation, MitigationPhase, NodePause};

impl Ledger {
    /// `nodes` yields each node of the protection, and whether it is paused. A change of the shown phase is announced.
    pub fn set_node_pauses<'a>(
        &mut self,
        protection_uid: &str,
        nodes: impl Iterator<Item = (&'a str, bool)>,
    ) {
        let enforced = self.active_positions(|record| {
            record.protection_uid == protection_uid && record.phase == MitigationPhase::Enforced
        });
        if enforced.is_empty() {
            return;
        }
        let nodes = Vec::from_iter(nodes);
        for position in enforced {
            let pause = pause_of(&self.records[position], &nodes);
            let phase_before = self.records[position].shown_phase();
            if pause != self.records[position].node_pause {
                self.edit(position).node_pause = pause;
            }
            if phase_before != self.records[position].shown_phase() {
                self.edit(position).revision += 1;
                self.changes.transitions.push(self.records[position].clone());
            }
        }
    }
}

/// Returns `None` unless a node that has the record's rules is paused. Each of `nodes` has a name, and true if it is paused.
fn pause_of(record: &Mitigation, nodes: &[(&str, bool)]) -> Option<NodePause> {
    let named = record.kind.armed_by();
    // A full list of names may lack further nodes.
    let may_be_on_all = named.is_empty() || named.len() >= MAX_NAMED;
    let has_rules = |node: &str| match record.kind.sole_witness() {
        Some(witness) => witness.node() == Some(node),
        None => may_be_on_all || named.iter().any(|name| name == node),
    };
    let mut with_rules = nodes.iter().filter(|(node, _)| has_rules(node));
    let paused: Vec<&str> =
        with_rules.clone().filter(|(_, is_paused)| *is_paused).map(|(node, _)| *node).collect();
    if paused.is_empty() {
        return None;
    }
    let paused = short_list(paused, 1, ", ");
    Some(NodePause {
        message: format!("automatic dropping is paused on node {paused}: run `sluice-agent resume` there"),
        is_total: with_rules.all(|(_, is_paused)| *is_paused),
    })
}
