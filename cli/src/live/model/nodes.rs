//! Lists nodes with their traffic and their NICs.

use sluice_proto::v1::{self, NodeStatus};

use super::rates::Rates;
use crate::live::view::{Nic, Node};

pub fn list(nodes: &[NodeStatus], rates: &Rates) -> Vec<Node> {
    let is_healthy =
        |node: &Node| node.agent == "connected" && node.nics.iter().all(|nic| nic.findings.is_empty());
    let dropped = |node: &Node| node.traffic.map_or(0.0, |traffic| traffic.dropped_pps);
    // Only the order of magnitude counts, so that nodes with similar rates do not swap places at each refresh.
    let magnitude = |node: &Node| (dropped(node) as u64).checked_ilog10();
    let mut nodes: Vec<_> = nodes.iter().map(|status| node(status, rates)).collect();
    nodes.sort_by_key(|node| (is_healthy(node), std::cmp::Reverse(magnitude(node))));
    nodes
}

fn node(status: &NodeStatus, rates: &Rates) -> Node {
    let nics =
        status.facts.iter().flat_map(|facts| &facts.nics).filter(|nic| nic.name != "lo").map(|nic| Nic {
            name: nic.name.clone(),
            driver: nic.driver.clone(),
            up: nic.up,
            speed_mbps: Some(nic.speed_mbps).filter(|speed| *speed > 0),
            rx_queues: nic.rx_queues,
            xdp_mode: nic.xdp_mode.clone(),
            findings: findings(nic),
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

/// Returns the faults that lose packets now.
fn findings(nic: &v1::Nic) -> Vec<String> {
    let down = (!nic.up && !nic.xdp_mode.is_empty()).then(|| "the link is down".to_owned());
    let errors = nic.details.iter().flat_map(|details| &details.errors);
    let growing = errors.filter(|counter| counter.grew_within_seconds > 0);
    down.into_iter()
        .chain(growing.map(|counter| format!("the counter {} is growing", counter.name)))
        .collect()
}
