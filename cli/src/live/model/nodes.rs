//! Lists nodes with their traffic, their NICs and the warnings of the NIC diagnosis.

use sluice_proto::v1::NodeStatus;

use super::rates::Rates;
use crate::live::view::{Nic, Node};
use crate::nodes::findings::{Severity, diagnose};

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
    let nics = status.facts.iter().flat_map(|facts| &facts.nics).filter(|nic| nic.name != "lo").map(|nic| {
        let own = warnings.iter().filter(|finding| finding.interface.as_ref() == Some(&nic.name));
        Nic {
            name: nic.name.clone(),
            driver: nic.driver.clone(),
            up: nic.up,
            speed_mbps: Some(nic.speed_mbps).filter(|speed| *speed > 0),
            rx_queues: nic.rx_queues,
            xdp_mode: nic.xdp_mode.clone(),
            findings: own.map(|finding| finding.message.clone()).collect(),
        }
    });
    let mut nics: Vec<_> = nics.collect();
    nics.sort_by_key(|nic| (nic.findings.is_empty(), nic.xdp_mode.is_empty()));
    Node {
        name: status.name.clone(),
        agent: match status.connected {
            true => "connected",
            false if status.last_seen == 0 => "none",
            false => "silent",
        },
        version: status.version.clone(),
        kernel: status
            .capabilities
            .as_ref()
            .map(|capabilities| capabilities.kernel.clone())
            .unwrap_or_default(),
        traffic: rates.node_traffic(&status.name).filter(|_| status.connected),
        nics,
    }
}
