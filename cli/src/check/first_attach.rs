//! Says which links the first policy will interrupt.

use sluice_proto::v1::{Nic, NodeStatus};

use super::facts::Facts;
use super::outcome::{Judged, passed, some_of};

const EFFECT: &str = "the first policy can interrupt the link for a few seconds, so nodes attach in turns";

pub fn before_installation(facts: &Facts) -> Judged {
    facts.operator.as_ref()?;
    passed(format!("installing attaches nothing; on a physical NIC, {EFFECT}"))
}

pub fn expectation(nodes: &[NodeStatus]) -> String {
    let affected = nodes.iter().filter_map(|node| {
        let nics = &node.facts.as_ref()?.nics;
        let will_reset = |nic: &&Nic| {
            let Some(details) = &nic.details else { return false };
            // A member runs the program of its bond.
            let has_program =
                |one: &Nic| [&nic.name, &details.controller].contains(&&one.name) && one.xdp_mode == "native";
            nic.up && details.resets_link && !nics.iter().any(has_program)
        };
        let nic = nics.iter().filter(will_reset).min_by_key(|nic| !nic.default_route)?;
        Some(format!("{} ({}, {})", node.name, nic.name, nic.driver))
    });
    match &affected.collect::<Vec<_>>()[..] {
        [] => "no agent reports a link that a new policy would interrupt".to_owned(),
        names => format!("on {}, {EFFECT}", some_of(names)),
    }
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
