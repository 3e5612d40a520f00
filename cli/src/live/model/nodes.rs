//! Lists nodes with their traffic, their NICs and the warnings of the NIC diagnosis.

use sluice_proto::v1::{self, NodeStatus};

use super::rates::Rates;
use crate::live::view::{Nic, Node};
use crate::nodes::findings::{Finding, Severity, diagnose};

pub fn list(nodes: &[NodeStatus], rates: &Rates, now_ms: i64) -> Vec<Node> {
    let is_healthy =
        |node: &Node| node.agent == "connected" && node.nics.iter().all(|nic| nic.findings.is_empty());
    let dropped = |node: &Node| node.traffic.map_or(0.0, |traffic| traffic.dropped_pps);
    // Only the order of magnitude counts, so that nodes with similar rates do not swap places at each refresh.
    let magnitude = |node: &Node| (dropped(node) as u64).checked_ilog10();
    let mut nodes: Vec<_> = nodes.iter().map(|status| node(status, rates, now_ms)).collect();
    nodes.sort_by_key(|node| (is_healthy(node), std::cmp::Reverse(magnitude(node))));
    nodes
}

fn node(status: &NodeStatus, rates: &Rates, now_ms: i64) -> Node {
    let mut warnings = diagnose(status, now_ms);
    warnings.retain(|finding| finding.severity == Severity::Warning);
    let reported_nics =
        status.facts.iter().flat_map(|facts| &facts.nics).filter(|reported| reported.name != "lo");
    let mut nics: Vec<Nic> = reported_nics.map(|reported| nic(reported, &warnings)).collect();
    nics.sort_by_key(|nic| (nic.findings.is_empty(), nic.xdp_mode.is_empty()));

    let has_never_connected = status.last_seen == 0;
    let agent = if status.connected {
        "connected"
    } else if has_never_connected {
        "none"
    } else {
        "silent"
    };
    let kernel = status.capabilities.as_ref().map(|capabilities| capabilities.kernel.clone());
    Node {
        name: status.name.clone(),
        agent,
        version: status.version.clone(),
        kernel: kernel.unwrap_or_default(),
        traffic: if status.connected { rates.node_traffic(&status.name) } else { None },
        nics,
    }
}

fn nic(reported: &v1::Nic, node_warnings: &[Finding]) -> Nic {
    let warnings = node_warnings.iter().filter(|finding| finding.interface.as_ref() == Some(&reported.name));
    Nic {
        name: reported.name.clone(),
        driver: reported.driver.clone(),
        up: reported.up,
        speed_mbps: (reported.speed_mbps > 0).then_some(reported.speed_mbps),
        rx_queues: reported.rx_queues,
        xdp_mode: reported.xdp_mode.clone(),
        findings: warnings.map(|finding| finding.message.clone()).collect(),
    }
}
