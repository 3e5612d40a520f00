//! Says which links the first policy will interrupt.

use sluice_proto::v1::{Nic, NodeStatus};

use super::facts::Facts;
use super::outcome::{CheckResult, abbreviated_list, passed};

const EFFECT: &str = "the first policy can interrupt the link for a few seconds, so nodes attach in turns";

pub fn before_installation(facts: &Facts) -> CheckResult {
    // The result is unknown if the check could not find out whether Sluice is installed.
    facts.operator.as_ref()?;
    passed(format!("installing attaches nothing; on a physical NIC, {EFFECT}"))
}

/// Names the nodes on which a first policy will reset a link.
pub fn expectation(nodes: &[NodeStatus]) -> String {
    let mut affected = Vec::new();
    for node in nodes {
        let Some(facts) = &node.facts else { continue };
        let resetting = facts.nics.iter().filter(|nic| will_reset(nic, &facts.nics));
        // The NIC with the default route is named if it is among them.
        if let Some(nic) = resetting.min_by_key(|nic| !nic.default_route) {
            affected.push(format!("{} ({}, {})", node.name, nic.name, nic.driver));
        }
    }
    if affected.is_empty() {
        return "no agent reports a link that a new policy would interrupt".to_owned();
    }
    format!("on {}, {EFFECT}", abbreviated_list(&affected))
}

fn will_reset(nic: &Nic, node_nics: &[Nic]) -> bool {
    let Some(details) = &nic.details else { return false };
    let has_native_program =
        |name: &str| node_nics.iter().any(|other| other.name == name && other.xdp_mode == "native");
    // A member runs the program of its bond.
    let is_attached = has_native_program(&nic.name) || has_native_program(&details.controller);
    nic.up && details.resets_link && !is_attached
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::{NicDetails, NodeFacts};

    use super::*;

    #[test]
    fn only_a_resetting_nic_without_a_program_is_named() {
        let nodes =
            [("a", true, "native"), ("b", false, ""), ("c", true, "")].map(|(name, resets_link, mode)| {
                let details = Some(NicDetails { resets_link, ..NicDetails::default() });
                let nic = Nic {
                    name: "eno1".into(),
                    driver: "ice".into(),
                    up: true,
                    xdp_mode: mode.into(),
                    details,
                    ..Nic::default()
                };
                NodeStatus {
                    name: name.into(),
                    facts: Some(NodeFacts { nics: vec![nic], ..NodeFacts::default() }),
                    ..NodeStatus::default()
                }
            });
        assert_eq!(expectation(&nodes), format!("on c (eno1, ice), {EFFECT}"));
    }
}
