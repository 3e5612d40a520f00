//! The order of the rows in the table of mitigations.

use std::collections::HashMap;

use sluice_crds::XdpMitigation;

/// Takes the mitigations with the oldest first, and puts those of one attack together, with the nodes' own rules first.
///
/// A node and the leader answer a flood at nearly the same time, so their start times alone give no stable order.
pub fn by_attack(objects: Vec<XdpMitigation>) -> Vec<XdpMitigation> {
    let mut first_positions = HashMap::new();
    let mut rows = Vec::new();
    for (position, object) in objects.into_iter().enumerate() {
        let status = object.status.as_ref();
        let attack_position = match status.and_then(|status| status.attack.as_ref()) {
            Some(attack) => *first_positions.entry(attack.id.clone()).or_insert(position),
            None => position,
        };
        let is_from_leader = status.is_none_or(|status| status.armed_by.is_empty());
        rows.push(((attack_position, is_from_leader), object));
    }
    rows.sort_by_key(|(key, _)| *key);
    rows.into_iter().map(|(_, object)| object).collect()
}

#[cfg(test)]
mod tests {
    use sluice_crds::{AttackStatus, XdpMitigationStatus};

    use super::*;

    fn mitigation(name: &str, attack: &str, armed_by: &[&str]) -> XdpMitigation {
        let status = XdpMitigationStatus {
            attack: Some(AttackStatus { id: attack.to_owned(), ..AttackStatus::default() }),
            armed_by: armed_by.iter().map(ToString::to_string).collect(),
            ..XdpMitigationStatus::default()
        };
        XdpMitigation { status: Some(status), ..XdpMitigation::new(name, Default::default()) }
    }

    #[test]
    fn the_oldest_attack_comes_first_and_begins_with_the_nodes_rules() {
        let sorted = by_attack(vec![
            mitigation("pattern", "first", &[]),
            mitigation("other", "second", &["edge-2"]),
            mitigation("challenge", "first", &["edge-1"]),
        ]);
        let names: Vec<_> = sorted.into_iter().filter_map(|object| object.metadata.name).collect();
        assert_eq!(names, ["challenge", "pattern", "other"]);
    }
}
