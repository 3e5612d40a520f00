//! Answers of an operator, and whole fleets, for the tests of the model and the terminal.

use serde_json::json;
use sluice_crds::{MitigationPhase, XdpMitigationStatus};
use sluice_proto::v1::{
    BackendHealth, Drop, DropSample, Mitigation, NamedCounter, NodeCounters, NodeStatus, PolicyStatus,
    RolloutStatus, TrafficBatch, TrafficSample,
};

use super::*;
use crate::packet::frame;

pub fn counter(kind: &str, policy: &str, rule: &str, verdict: &str, packets: u64) -> NamedCounter {
    let [kind, policy, rule, verdict] = [kind, policy, rule, verdict].map(str::to_owned);
    NamedCounter { kind, namespace: String::new(), policy, rule, verdict, packets, bytes: packets * 100 }
}

pub fn dropped(rule: &str, packets: u64) -> NamedCounter {
    counter("XdpFilter", "edge", rule, "drop", packets)
}

/// The answers for one node, whose last report arrived at `reported_ms`.
pub fn answers(reported_ms: i64, received: Option<u64>, counters: Vec<NamedCounter>) -> Answers {
    let name = "edge-1".to_owned();
    let node =
        NodeStatus { name: name.clone(), connected: true, last_seen: reported_ms, ..NodeStatus::default() };
    let stats = received.map(|packets| ("packets".to_owned(), packets)).into_iter().collect();
    Answers {
        policies: Ok(ListPoliciesResponse::default()),
        nodes: Ok(ListNodesResponse { nodes: vec![node] }),
        counters: Ok(ListCountersResponse { nodes: vec![NodeCounters { node: name, counters, stats }] }),
        mitigations: Ok(ListMitigationsResponse::default()),
        drops: Ok(()),
    }
}

/// A node that has dropped 1,000 packets per second, and passed as many, until its report at `reported_ms`.
pub fn steady(reported_ms: i64) -> Answers {
    let packets = reported_ms.unsigned_abs();
    answers(reported_ms, Some(packets * 2), vec![dropped("flood", packets)])
}

pub fn samples(rule: &str, sources: impl IntoIterator<Item = String>) -> DropBatch {
    let drops = sources.into_iter().map(|source| {
        let packet = frame(&format!("ip src={source} / udp")).unwrap();
        let sample = DropSample {
            name: rule.to_owned(),
            length: packet.len() as u32,
            packet,
            weight: 1,
            ..DropSample::default()
        };
        Drop {
            kind: "XdpFilter".to_owned(),
            namespace: String::new(),
            policy: "edge".to_owned(),
            sample: Some(sample),
        }
    });
    DropBatch { node: "edge-1".to_owned(), drops: drops.collect(), ..DropBatch::default() }
}

/// One second of a node's traffic: four samples of each packet with its weight. They are 1,000 bytes long. The rule `to-socket`
/// has redirected the UDP packets, and TCP to port 23 was dropped.
pub fn traffic(node: &str, packets: &[(&str, u32)]) -> DropBatch {
    let samples = packets.iter().flat_map(|&(packet, weight)| {
        let sample = TrafficSample {
            weight,
            length: 1_000,
            packet: frame(packet).unwrap(),
            dropped: packet.ends_with("dport=23"),
            name: if packet.contains("udp") { "to-socket".to_owned() } else { String::new() },
            kind: "XdpFilter".to_owned(),
            policy: "edge".to_owned(),
            ..TrafficSample::default()
        };
        vec![sample; 4]
    });
    let traffic = Some(TrafficBatch { samples: samples.collect(), covered_ms: 1_000 });
    DropBatch { node: node.to_owned(), traffic, ..DropBatch::default() }
}

pub fn mitigation(name: &str, ended_at: Option<&str>) -> Mitigation {
    let status = XdpMitigationStatus {
        phase: if ended_at.is_some() { MitigationPhase::Expired } else { MitigationPhase::Enforced },
        ended_at: ended_at.map(str::to_owned),
        attack: Some(sluice_crds::AttackStatus { id: name.to_owned(), ..Default::default() }),
        ..XdpMitigationStatus::default()
    };
    let object = json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpMitigation", "metadata": {"name": name}, "spec": {}, "status": status,
    });
    Mitigation { object: object.to_string(), ..Mitigation::default() }
}

pub fn failure<T>(cause: Cause) -> Result<T, Failure> {
    Err(Failure { cause, message: "tom may not list them".to_owned() })
}

pub fn drop_rates(model: &Model) -> Vec<Option<f64>> {
    model.view().history.iter().map(|point| point.traffic.map(|traffic| traffic.dropped_pps)).collect()
}

/// A fleet with 40 rules, an attack, a rollout and a load balancer.
pub fn busy_fleet() -> Model {
    let mut model = Model::default();
    for second in [1, 2] {
        let mut counters: Vec<_> =
            (0..40).map(|rule| dropped(&format!("rule-{rule}"), (rule + 1) * second)).collect();
        counters.extend([
            counter("XdpMitigation", "ntp", "pattern", "drop", 30 * second),
            counter("XdpMitigation", "ntp", "_cluster", "audited", 3 * second),
            counter("XdpFilter", "edge", "to-socket", "redirect", 7 * second),
            counter("XdpLoadBalancer", "web", "203.0.113.10:80/TCP>192.0.2.11", "pass", 10 * second),
            counter("XdpLoadBalancer", "web", "203.0.113.10:443/TCP>192.0.2.11", "pass", 5 * second),
            counter("XdpLoadBalancer", "web", "203.0.113.10:80/TCP>192.0.2.12", "pass", 0),
        ]);
        let policy = |kind: &str, name: &str| PolicyStatus {
            kind: kind.into(),
            name: name.into(),
            ready: "True".into(),
            ..PolicyStatus::default()
        };
        let rollout = Some(RolloutStatus { phase: "Holding".to_owned(), ..RolloutStatus::default() });
        let unhealthy = BackendHealth {
            address: "192.0.2.12".into(),
            detail: "refused".into(),
            ..BackendHealth::default()
        };
        let policies = vec![
            PolicyStatus {
                backends_healthy: 1,
                backends_total: 2,
                unhealthy_backends: vec![unhealthy],
                ..policy("XdpLoadBalancer", "web")
            },
            PolicyStatus { rollout, ..policy("XdpFilter", "edge") },
            policy("XdpMitigation", "ntp"),
        ];
        let mitigations = vec![mitigation("old", Some("2026-01-01T00:00:00Z")), mitigation("ntp", None)];
        let now_ms = second as i64 * 1_000;
        model.add_drops(now_ms, samples("rule-1", ["198.51.100.7".to_owned()]));
        model.add_drops(now_ms, traffic("edge-1", &[("ip src=203.0.113.5 / udp", 1_000)]));
        let answers = Answers {
            policies: Ok(ListPoliciesResponse { policies, ..ListPoliciesResponse::default() }),
            mitigations: Ok(ListMitigationsResponse { mitigations, paused: false }),
            ..answers(now_ms, Some(5_000 * second), counters)
        };
        model.update(now_ms, answers);
    }
    model
}

/// The same fleet after the user lost permission to list nodes and mitigations.
pub fn tenant() -> Model {
    let mut model = busy_fleet();
    for second in [3, 4] {
        let answers = answers(0, None, vec![dropped("flood", 100 * second)]);
        let denied =
            Answers { nodes: failure(Cause::Denied), mitigations: failure(Cause::Denied), ..answers };
        model.update(second as i64 * 1_000, denied);
    }
    model
}
