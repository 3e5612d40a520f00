//! Names the outward interfaces through which a blocked address still gets in.

use sluice_proto::v1::{AddressReport, AddressRule};

/// Returns the interfaces that every rule which drops all packets of the address leaves out.
///
/// If a rule names the address, only such rules count. Otherwise the rules for every address count, as in an allow-list.
pub fn interfaces(report: &AddressReport) -> Vec<&str> {
    let drops_all = |rule: &&AddressRule| {
        matches!(rule.action.as_str(), "Drop" | "Reject")
            && rule.conditions.is_empty()
            && !rule.audited
            && !rule.egress
            && rule.programmed > 0
    };
    let is_named_by_rule = report.rules.iter().filter(drops_all).any(|rule| rule.by_address);
    let rules: Vec<&AddressRule> =
        report.rules.iter().filter(drops_all).filter(|rule| rule.by_address == is_named_by_rule).collect();
    let Some((first, others)) = rules.split_first() else { return Vec::new() };

    let mut uncovered = Vec::new();
    for name in &first.uncovered_interfaces {
        if others.iter().all(|rule| rule.uncovered_interfaces.contains(name)) {
            uncovered.push(name.as_str());
        }
    }
    uncovered
}

pub fn describe(report: &AddressReport) -> Option<String> {
    let names = interfaces(report);
    if names.is_empty() {
        return None;
    }
    let is_named = report.rules.iter().any(|rule| rule.by_address && !rule.uncovered_interfaces.is_empty());
    let subject = if is_named { "the block" } else { "the allow-list" };
    Some(format!("{subject} does not cover the outward interfaces {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interface_is_open_only_if_no_rule_covers_it() {
        let rule = |names: &[&str]| AddressRule {
            action: "Drop".into(),
            by_address: true,
            programmed: 1,
            uncovered_interfaces: names.iter().map(ToString::to_string).collect(),
            ..AddressRule::default()
        };
        let rules =
            vec![rule(&["eth1", "wg0"]), AddressRule { audited: true, ..rule(&[]) }, rule(&["eth0", "wg0"])];
        assert_eq!(interfaces(&AddressReport { rules, ..AddressReport::default() }), ["wg0"]);
    }
}
