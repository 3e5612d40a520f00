use std::sync::Arc;

use sluice_proto::v1::{Hello, Note, PolicyVerdict, ResourceVerdict, VerdictStage, Verdicts};
use sluice_status::{
    BackendInfo, BalancerInfo, Detail, Expected, NodeCounts, NodeRegistry, SetInfo, StatusInput, count_nodes,
};

use super::*;

fn fleet(input: StatusInput, counts: NodeCounts) -> FleetStatus {
    let mut status = FleetStatus::default();
    status.all_known = true;
    status.objects.insert(ObjectKey::new(Kind::XdpFilter, "", "edge"), (input, counts));
    status
}

fn summary(problems: &[Problem]) -> String {
    Vec::from_iter(problems.iter().map(|one| format!("{} {}", one.state.name(), one.reason))).join(", ")
}

#[test]
fn each_problem_has_the_state_and_reason_of_its_cause() {
    let counts = |programmed, rejected, unreachable, why: &str| {
        let failing = vec![("a".to_owned(), why.to_owned(), String::new())];
        NodeCounts { desired: 2, programmed, rejected, unreachable, failing, ..NodeCounts::default() }
    };
    let balancer = |unserved| Detail::Balancer(BalancerInfo { unserved, ..BalancerInfo::default() });
    let stale = Detail::Set(SetInfo { errors: vec!["a list".to_owned()], ..SetInfo::default() });
    for (detail, counts, expected) in [
        (Detail::default(), counts(2, 0, 0, ""), ""),
        (Detail::default(), counts(1, 0, 0, ""), "pending Pending"),
        (Detail::default(), NodeCounts::default(), "failed NoNodes"),
        (Detail::default(), counts(1, 1, 0, "InterfaceMissing"), "rejected InterfaceMissing"),
        (Detail::default(), counts(0, 2, 0, "EpochAhead"), "secondary Rejected"),
        (Detail::default(), counts(1, 0, 1, "Unreachable"), "secondary Unreachable"),
        (balancer(vec![]), counts(1, 0, 1, "Unreachable"), "secondary Unreachable"),
        (balancer(vec![]), counts(0, 0, 2, "Unreachable"), "failed Unreachable"),
        (balancer(vec!["a port".to_owned()]), counts(1, 0, 1, "Unreachable"), "failed NoHealthyBackends"),
        (Detail::BgpPeer(vec![]), counts(1, 1, 0, "SessionDown"), "failed SessionDown"),
        (stale, counts(2, 0, 0, ""), "warning LastGood"),
    ] {
        let status = fleet(StatusInput { detail, ..StatusInput::default() }, counts);
        assert_eq!(summary(&of_fleet(&status, 0).problems), expected);
    }
}

#[test]
fn a_warning_concerns_only_the_nodes_that_report_it() {
    let (mut registry, stage) = (NodeRegistry::default(), VerdictStage::Programmed.into());
    let note = Note { reason: "NoFlowEvidence".to_owned(), detail: String::new() };
    for (name, notes) in [("a", vec![note.clone()]), ("b", vec![]), ("c", vec![note])] {
        let policies = vec![PolicyVerdict { stage, notes, ..PolicyVerdict::default() }];
        let plan =
            ResourceVerdict { key: "plan".into(), hash: vec![0; 32], stage, policies, ..Default::default() };
        registry.connected(name, &Hello::default(), 0);
        registry.verdicts(name, &Verdicts { resources: vec![plan], ..Verdicts::default() }, 0);
    }
    let nodes = Arc::new(["a", "b", "c"].map(|name| Expected { node: name.into(), ..Expected::default() }));
    let input = StatusInput { nodes, ..StatusInput::default() };
    let mut status = fleet(input.clone(), count_nodes(&input, &registry, 0));
    status.nodes = registry.nodes().clone();
    let warning = "warning NoFlowEvidence";
    assert_eq!(summary(&of_fleet(&status, 0).problems), warning);
    assert_eq!(["a", "b", "c"].map(|name| summary(&of_node(&status, name, 0))), [warning, "", warning]);
}

#[test]
fn a_node_that_is_down_explains_only_its_own_failed_checks() {
    let (node, other) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
    let backend = |address| BackendInfo {
        address,
        health: sluice_crds::BackendHealth::Unhealthy,
        message: String::new(),
    };
    for (addresses, expected) in
        [(vec![node], "secondary ChecksFailing"), (vec![node, other], "warning ChecksFailing")]
    {
        let info = BalancerInfo {
            backends: addresses.into_iter().map(backend).collect(),
            ..BalancerInfo::default()
        };
        let input = StatusInput { detail: Detail::Balancer(info), ..StatusInput::default() };
        let counts = NodeCounts { desired: 1, programmed: 1, ..NodeCounts::default() };
        let (mut health, key) = (Health::default(), ObjectKey::new(Kind::XdpLoadBalancer, "web", "shop"));
        objects::add(&mut health, &key, &input, &counts, &[node].into());
        assert_eq!(summary(&health.problems), expected);
    }
}
