//! Finds the problems of a node's NICs, each with its fix.

mod counters;
mod finding;
mod link;
mod setup;
#[cfg(test)]
mod tests;

use sluice_proto::v1::{NicDetails, NodeStatus};

use finding::Subject;
pub use finding::{Finding, Severity};

/// Returns the findings, with warnings first. `now_ms` is the Unix time.
pub fn diagnose(node: &NodeStatus, now_ms: i64) -> Vec<Finding> {
    let mut findings: Vec<Finding> = [agent(node), backlog(node)].into_iter().flatten().collect();
    let no_details = NicDetails::default();
    for nic in node.facts.iter().flat_map(|facts| &facts.nics) {
        let details = nic.details.as_ref().unwrap_or(&no_details);
        let subject = Subject { nic, details, device: shell_word(&nic.name) };
        let of_nic = [link::check(&subject, now_ms), counters::check(&subject), setup::check(&subject)];
        for finding in of_nic.into_iter().flatten() {
            findings.push(Finding { interface: Some(nic.name.clone()), ..finding });
        }
    }
    findings.sort_by_key(|finding| finding.severity);
    findings
}

fn agent(node: &NodeStatus) -> Option<Finding> {
    let check_agent = "check that the agent runs on the node, and read its log";
    let has_never_connected = !node.connected && node.last_seen == 0;
    if has_never_connected {
        let message = "no agent has connected from this node, so its NICs are unknown";
        Some(Finding::new(Severity::Warning, "NoAgent", message, check_agent))
    } else if !node.connected {
        let message = "the agent is not connected, so these facts may be out of date";
        Some(Finding::new(Severity::Warning, "AgentSilent", message, check_agent))
    } else {
        None
    }
}

fn backlog(node: &NodeStatus) -> Option<Finding> {
    let dropped = node.facts.as_ref()?.softnet_dropped;
    if dropped == 0 {
        return None;
    }
    let message = format!("the kernel's receive backlog has dropped at least {dropped} packets since boot");
    let fix = "if the second column of /proc/net/softnet_stat still grows, raise the sysctl net.core.netdev_max_backlog";
    Some(Finding::new(Severity::Note, "BacklogDrops", message, fix))
}

/// Quotes a name unless it is plain. Linux allows characters such as `$` and `;` in interface names.
fn shell_word(name: &str) -> String {
    if name.chars().all(|char| char.is_ascii_alphanumeric() || "._-".contains(char)) {
        name.to_owned()
    } else {
        format!("'{}'", name.replace('\'', r"'\''"))
    }
}
