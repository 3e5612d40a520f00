//! Renders the diagnosis of one node as text.

use sluice_crds::printable;
use sluice_proto::v1::{Nic, NicDetails, NicVirtualFunction, NodeStatus};

use super::findings::{Finding, Severity};
use crate::health;
use crate::output::{Tone, style};

const MAX_PROBLEMS: usize = 10;

/// Returns the lines to print. Control characters in the node's text are escaped.
pub fn lines(node: &NodeStatus, findings: &[Finding]) -> Vec<String> {
    let nics = node.facts.as_ref().map_or(&[][..], |facts| &facts.nics);
    let (shown, omitted): (Vec<&Nic>, Vec<&Nic>) = nics.iter().partition(|nic| nic.details.is_some());
    let mut lines = vec![heading(node)];
    for nic in shown {
        lines.push(String::new());
        lines.extend(interface(nic, nics));
    }

    if !omitted.is_empty() {
        let hint = format!("Interfaces without details: {}. `-o json` lists them.", omitted.len());
        lines.extend([String::new(), hint]);
    }
    lines.push(String::new());
    let problems = node.problems.iter().take(MAX_PROBLEMS);
    lines.extend(problems.map(|problem| format!("problem: {}", health::line(problem))));
    if node.problems.len() > MAX_PROBLEMS {
        lines.push(format!("{} more problems: add -o json", node.problems.len() - MAX_PROBLEMS));
    }
    if node.other_problems > 0 {
        lines.push(format!(
            "Problems elsewhere: {}. `kubectl sluice status` lists them.",
            node.other_problems
        ));
    } else if findings.is_empty() && node.problems.is_empty() {
        lines.push("No problems found.".into());
    }
    let escaped = lines.iter().map(|line| printable(line).into_owned());
    escaped.chain(findings.iter().flat_map(finding)).collect()
}

fn heading(node: &NodeStatus) -> String {
    let kernel = node.capabilities.as_ref().map_or("", |capabilities| &capabilities.kernel);
    let agent = if node.connected { "agent connected" } else { "agent not connected" };
    let parts = [Some(agent.into()), labelled("version", &node.version), labelled("Linux", kernel)];
    format!("{}: {}", node.name, join_present(parts))
}

fn finding(finding: &Finding) -> [String; 2] {
    let (label, tone) = match finding.severity {
        Severity::Warning => ("warning", Tone::Bad),
        Severity::Note => ("note", Tone::Doubtful),
    };
    let style = style(Some(tone));
    let place = finding.interface.as_ref().map_or_default(|name| format!(" on {name}"));
    let text = format!("{}{place}: {}", finding.reason, finding.message);
    [format!("{style}{label}{style:#}: {}", printable(&text)), format!("  fix: {}", printable(&finding.fix))]
}

fn interface(nic: &Nic, node_nics: &[Nic]) -> Vec<String> {
    let no_details = NicDetails::default();
    let details = nic.details.as_ref().unwrap_or(&no_details);
    let identity = [&nic.driver, &details.bus_address, &nic.mac].map(|text| Some(text.clone()));
    let roles = [text_if(nic.default_route, "default route"), labelled("member of", &details.controller)];
    let [active_offloads, inactive_offloads] = [true, false].map(|active| offloads(details, active));
    // A row without a label continues the previous one.
    let mut rows = vec![
        ("link", link(nic, details)),
        ("xdp", xdp(nic)),
        ("errors", errors(nic)),
        ("queues", queues(nic, details)),
        ("offloads", active_offloads),
        ("", inactive_offloads),
    ];
    if let Some(sriov) = &details.sriov {
        rows.push(("sr-iov", format!("{} of {} virtual functions enabled", sriov.enabled, sriov.max)));
        rows.extend(sriov.functions.iter().map(|function| ("", virtual_function(function, node_nics))));
    }

    if !details.physical_function.is_empty() {
        let parent = name_at(&details.physical_function, node_nics).unwrap_or(&details.physical_function);
        rows.push(("sr-iov", format!("virtual function of {parent}")));
    }
    let title = format!("{}: {}", nic.name, join_present(identity.into_iter().chain(roles)));
    let mut lines = vec![title];
    for (label, text) in rows {
        if !text.is_empty() {
            lines.push(format!("  {label:<8}  {text}"));
        }
    }
    lines
}

fn link(nic: &Nic, details: &NicDetails) -> String {
    let state = match (nic.up, details.admin_up) {
        (true, _) => "up",
        (false, true) => "no carrier",
        (false, false) => "down",
    };
    let is_hardware = !details.bus_address.is_empty();
    let autonegotiation = if is_hardware { details.autonegotiation } else { None };
    join_present([
        Some(state.into()),
        text_if(nic.up && nic.speed_mbps > 0, format!("{} Mbit/s", nic.speed_mbps)),
        text_if(nic.up && !details.duplex.is_empty(), format!("{} duplex", details.duplex)),
        autonegotiation.map(|is_on| format!("autonegotiation {}", if is_on { "on" } else { "off" })),
        Some(format!("MTU {}", nic.mtu)),
        Some(format!("carrier changes {}", nic.link_flaps)),
    ])
}

fn xdp(nic: &Nic) -> String {
    let attached = match &nic.foreign {
        Some(foreign) => format!("foreign program {} (id {}, {})", foreign.name, foreign.id, foreign.mode),
        None if nic.mac.is_empty() && nic.xdp_mode.is_empty() => {
            "no Ethernet, so filters run at tc ingress".into()
        }
        None if nic.xdp_mode.is_empty() => "not attached".into(),
        None => nic.xdp_mode.clone(),
    };
    join_present([Some(attached), labelled("driver features:", &nic.xdp_features.join(" "))])
}

fn errors(nic: &Nic) -> String {
    let Some(details) = &nic.details else {
        return format!(
            "rxCrc {}, rxErrors {}, rxDropped {}",
            nic.rx_fcs_errors, nic.rx_errors, nic.rx_dropped
        );
    };
    if details.errors.is_empty() {
        return "none".into();
    }
    join_present(details.errors.iter().map(|counter| match counter.grew_within_seconds {
        0 => Some(format!("{} {} (old)", counter.name, counter.count)),
        _ => Some(format!("{} {}+ (growing)", counter.name, counter.count)),
    }))
}

fn queues(nic: &Nic, details: &NicDetails) -> String {
    let channels = match details.max_channels {
        0 => format!("{} rx, {} tx", nic.rx_queues, nic.tx_queues),
        max => format!("{} of {max} channels", nic.channels),
    };
    let rings = [("rx", details.rx_ring), ("tx", details.tx_ring)]
        .map(|(name, ring)| ring.map(|ring| format!("{name} ring {} of {}", ring.size, ring.max)));
    join_present(std::iter::once(Some(channels)).chain(rings))
}

/// Lists the active or the inactive offloads. An offload that is off and fixed is one that the NIC lacks.
fn offloads(details: &NicDetails, active: bool) -> String {
    let mut names = Vec::new();
    for offload in details.offloads.iter().filter(|offload| offload.active == active) {
        if !offload.fixed {
            names.push(Some(offload.name.clone()));
        } else if active {
            names.push(Some(format!("{} (fixed)", offload.name)));
        }
    }
    let label = if active { "on:" } else { "off:" };
    labelled(label, &join_present(names)).unwrap_or_default()
}

fn virtual_function(function: &NicVirtualFunction, node_nics: &[Nic]) -> String {
    let settings = [
        name_at(&function.bus_address, node_nics).cloned(),
        Some(function.bus_address.clone()),
        Some(function.mac.clone()),
        text_if(function.vlan > 0, format!("VLAN {}", function.vlan)),
        text_if(!function.spoof_check, "spoof check off"),
        text_if(function.trusted, "trusted"),
        text_if(function.link_disabled, "link disabled"),
    ];
    format!("vf {}: {}", function.index, join_present(settings))
}

/// Returns the name of the interface at a bus address.
fn name_at<'a>(address: &str, node_nics: &'a [Nic]) -> Option<&'a String> {
    if address.is_empty() {
        return None;
    }
    let has_address = |nic: &&Nic| nic.details.as_ref().is_some_and(|details| details.bus_address == address);
    node_nics.iter().find(has_address).map(|nic| &nic.name)
}

fn text_if(condition: bool, text: impl Into<String>) -> Option<String> {
    condition.then(|| text.into())
}

fn labelled(label: &str, value: &str) -> Option<String> {
    text_if(!value.is_empty(), format!("{label} {value}"))
}

/// Joins the parts that are present and not empty.
fn join_present(parts: impl IntoIterator<Item = Option<String>>) -> String {
    parts.into_iter().flatten().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::NodeFacts;

    use super::*;

    fn node(nics: Vec<Nic>) -> NodeStatus {
        NodeStatus { facts: Some(NodeFacts { nics, ..NodeFacts::default() }), ..NodeStatus::default() }
    }

    #[test]
    fn text_from_a_node_cannot_add_lines_or_colours() {
        let name = "a\n\u{1b}[8m".to_owned();
        let nic = Nic {
            name: name.clone(),
            driver: name.clone(),
            details: Some(NicDetails::default()),
            ..Nic::default()
        };
        let message = name.clone();
        let fix = name.clone();
        let finding =
            Finding { severity: Severity::Note, reason: "Test", interface: Some(name), message, fix };
        let lines = lines(&node(vec![nic]), &[finding]);
        assert!(lines.iter().all(|line| !line.contains('\n') && !line.contains("\u{1b}[8m")), "{lines:?}");
        assert_eq!(lines.concat().matches(r"a\n\u{1b}[8m").count(), 5, "{lines:?}");
    }

    #[test]
    fn interfaces_without_details_are_only_counted() {
        let plain = Nic { name: "eth1".into(), rx_fcs_errors: 3, ..Nic::default() };
        let detailed = Nic { details: Some(NicDetails::default()), ..Nic::default() };
        let text = lines(&node(vec![detailed, plain]), &[]).join("\n");
        assert!(!text.contains("eth1") && text.contains("Interfaces without details: 1."), "{text}");
    }
}
