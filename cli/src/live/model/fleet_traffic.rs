//! Adds up the traffic of all nodes. A balanced packet counts once, although both its balancer and its backend receive it.

use super::optional_rate::add;
use crate::live::view::Traffic;

#[derive(Clone, Copy)]
pub struct NodeTraffic {
    pub traffic: Traffic,
    /// The packets per second that the node received from a load balancer's tunnel.
    pub decapsulated_pps: f64,
}

pub fn sum(nodes: &[NodeTraffic]) -> Option<Traffic> {
    let forwarded: f64 = nodes.iter().filter_map(|node| node.traffic.forwarded_pps).sum();
    let decapsulated: f64 = nodes.iter().map(|node| node.decapsulated_pps).sum();
    // While the rates of a balancer are unknown, only the backends count its packets.
    let repeated_share = if decapsulated > forwarded { forwarded / decapsulated } else { 1.0 };
    let counted_once = nodes.iter().map(|node| without(node.traffic, node.decapsulated_pps * repeated_share));
    counted_once.reduce(|a, b| Traffic {
        received_pps: add(a.received_pps, b.received_pps),
        received_bps: add(a.received_bps, b.received_bps),
        forwarded_pps: add(a.forwarded_pps, b.forwarded_pps),
        dropped_pps: a.dropped_pps + b.dropped_pps,
        dropped_bps: a.dropped_bps + b.dropped_bps,
        audited_pps: a.audited_pps + b.audited_pps,
        redirected_pps: a.redirected_pps + b.redirected_pps,
    })
}

/// Subtracts packets of the node's mean length from the received rates.
fn without(traffic: Traffic, pps: f64) -> Traffic {
    let received = match traffic.received_pps {
        Some(received) if received > 0.0 => received,
        _ => return traffic,
    };
    let rest = (received - pps).max(0.0);
    let received_bps = traffic.received_bps.map(|bps| bps * (rest / received));
    Traffic { received_pps: Some(rest), received_bps, ..traffic }
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::NodeCounters;

    use super::super::Model;
    use super::super::fixtures::{answers, traffic};
    use super::*;

    fn node(received: f64, forwarded: f64) -> Traffic {
        Traffic {
            received_pps: Some(received),
            received_bps: Some(received * 800.0),
            forwarded_pps: Some(forwarded),
            ..Traffic::default()
        }
    }

    #[test]
    fn a_backend_counts_balanced_packets_only_while_the_balancer_does_not() {
        let balancer = NodeTraffic { traffic: node(300.0, 300.0), decapsulated_pps: 0.0 };
        let backend = NodeTraffic { traffic: node(400.0, 0.0), decapsulated_pps: 300.0 };
        assert_eq!(sum(&[balancer, backend]), Some(node(400.0, 300.0)));
        assert_eq!(sum(&[backend]), Some(node(400.0, 0.0)));
        assert_eq!(sum(&[]), None);
    }

    #[test]
    fn a_balanced_packet_counts_once_in_the_view() {
        const TO_VIP: &str = "ip src=198.18.0.7 dst=203.0.113.10 / tcp dport=80";
        const TO_NODE: &str = "ip src=198.18.0.8 dst=192.0.2.11 / tcp dport=80";
        let mut model = Model::default();
        let mut balanced = traffic("edge-1", &[(TO_VIP, 75)]);
        for sample in &mut balanced.traffic.as_mut().unwrap().samples {
            sample.kind = "XdpLoadBalancer".to_owned();
        }
        model.add_drops(1_000, balanced);
        model.add_drops(1_000, traffic("web", &[(TO_VIP, 75), (TO_NODE, 25)]));
        for second in [1_u64, 2] {
            let counters = |name: &str, rates: [(&str, u64); 2]| NodeCounters {
                node: name.to_owned(),
                stats: rates.into_iter().map(|(stat, pps)| (stat.to_owned(), pps * second)).collect(),
                ..NodeCounters::default()
            };
            let now_ms = second as i64 * 1_000;
            let mut round = answers(now_ms, None, Vec::new());
            round.counters.as_mut().unwrap().nodes = vec![
                counters("edge-1", [("packets", 300), ("transmitted", 300)]),
                counters("web", [("packets", 400), ("decapsulated", 300)]),
            ];
            model.update(now_ms, round);
        }
        let view = model.view();
        let sources: Vec<_> =
            view.all_traffic.sources.iter().map(|row| (row.name.as_str(), row.estimated_pps)).collect();
        assert_eq!(sources, [("198.18.0.7", Some(300.0)), ("198.18.0.8", Some(100.0))]);
        assert_eq!(view.traffic.unwrap().received_pps, Some(400.0));
    }
}
