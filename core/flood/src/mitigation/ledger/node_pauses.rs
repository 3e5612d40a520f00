//! Marks the enforced records whose nodes a user has paused with `sluice-agent pause`.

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
        let enforced = self.active(|record| {
            record.protection_uid == protection_uid && record.phase == MitigationPhase::Enforced
        });
        if enforced.is_empty() {
            return;
        }
        let nodes = Vec::from_iter(nodes);
        for at in enforced {
            let (pause, before) = (pause_of(&self.records[at], &nodes), self.records[at].shown_phase());
            if pause != self.records[at].node_pause {
                self.edit(at).node_pause = pause;
            }
            if before != self.records[at].shown_phase() {
                self.edit(at).revision += 1;
                self.changes.transitions.push(self.records[at].clone());
            }
        }
    }
}

fn pause_of(record: &Mitigation, nodes: &[(&str, bool)]) -> Option<NodePause> {
    let named = if record.is_standby() { &record.armed_by } else { record.sole_witness.as_slice() };
    let may_be_on_all = named.is_empty() || named.len() >= MAX_NAMED;
    let mut own = nodes.iter().filter(|(node, _)| may_be_on_all || named.iter().any(|name| name == node));
    let mut paused = own.clone().filter(|(_, is_paused)| *is_paused);
    let ((first, _), others) = (paused.next()?, paused.count());
    let others = if others == 0 { String::new() } else { format!(" and {others} more") };
    Some(NodePause {
        message: format!(
            "automatic dropping is paused on node {first}{others}: run `sluice-agent resume` there"
        ),
        is_total: own.all(|(_, is_paused)| *is_paused),
    })
}
