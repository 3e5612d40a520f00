use std::sync::Arc;

use sluice_index::{HostState, Index, Node};
use sluice_problem::Problem;
use sluice_proto::v1::{
    Hello, InterfaceState, Nic, NodeFacts, Note, PolicyVerdict, ResourceVerdict, VerdictStage, Verdicts,
};
use sluice_source::directory::Directory;
use sluice_status::{
    BackendInfo, BalancerInfo, Detail, Expected, NodeCounts, NodeRegistry, SetInfo, StatusInput, count_nodes,
};

use super::*;
use crate::fleet_status::address_facts::AddressFacts;

fn fleet(input: StatusInput, counts: NodeCounts) -> FleetStatus {
    let mut status = FleetStatus::default();
    status.all_known = true;
    status.objects.insert(ObjectKey::new(Kind::XdpFilter, "", "edge"), (input, counts));
    status
}

fn summary(problems: &[FleetProblem]) -> String {
    Vec::from_iter(problems.iter().map(|problem| format!("{} {}", problem.state, problem.reason))).join(", ")
}

#[test]
fn each_problem_has_the_state_and_reason_of_its_cause() {
    let counts = |programmed, rejected, unreachable, why: &str| {
        let failing =
            vec![sluice_status::NodeProblem { node: "a".to_owned(), problem: Problem::received(why, "") }];
        NodeCounts { desired: 2, programmed, rejected, unreachable, failing, ..NodeCounts::default() }
    };
    let balancer = |unserved| Detail::Balancer(BalancerInfo { unserved, ..BalancerInfo::default() });
    let stale = Detail::Set(SetInfo { errors: vec!["a list".to_owned()], ..SetInfo::default() });
    for (detail, counts, expected) in [
        (Detail::default(), counts(2, 0, 0, ""), ""),
        (Detail::default(), counts(1, 0, 0, ""), "pending Pending"),
        (Detail::default(), NodeCounts::default(), "failed NoNodes"),
        (Detail::default(), counts(1, 1, 0, "InterfaceMissing"), "rejected InterfaceMissing"),
        (Detail::default(), counts(0, 2, 0, "EpochAhead"), "secondary EpochAhead"),
        (Detail::default(), counts(1, 0, 1, "Unreachable"), "secondary Unreachable"),
        (balancer(vec![]), counts(1, 0, 1, "Unreachable"), "secondary Unreachable"),
        (balancer(vec![]), counts(0, 0, 2, "Unreachable"), "failed Unreachable"),
        (balancer(vec!["a port".to_owned()]), counts(1, 0, 1, "Unreachable"), "failed NoHealthyBackends"),
        (Detail::BgpPeer(vec![]), counts(1, 1, 0, "SessionDown"), "failed SessionDown"),
        (stale, counts(2, 0, 0, ""), "warning LastGood"),
    ] {
        let status = fleet(StatusInput { detail, ..StatusInput::default() }, counts);
        assert_eq!(summary(&of_fleet(&status, Monotonic(0)).problems), expected);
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
        registry.connected(name, &Hello::default(), Monotonic(0));
        registry.verdicts(name, &Verdicts { resources: vec![plan], ..Verdicts::default() }, Monotonic(0));
    }
    let nodes = Arc::new(["a", "b", "c"].map(|name| Expected { node: name.into(), ..Expected::default() }));
    let input = StatusInput { nodes, ..StatusInput::default() };
    let mut status = fleet(input.clone(), count_nodes(&input, &registry, Monotonic(0)));
    status.nodes = registry.nodes().clone();
    let warning = "warning NoFlowEvidence";
    assert_eq!(summary(&of_fleet(&status, Monotonic(0)).problems), warning);
    assert_eq!(
        ["a", "b", "c"].map(|name| summary(&of_node(&status, name, Monotonic(0)))),
        [warning, "", warning]
    );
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

/// Returns a node that runs a load balancer behind a filter with this default action.
fn shop(default_action: &str) -> FleetStatus {
    let place = tempfile::tempdir().unwrap();
    let write =
        |name: &str, text: &str| std::fs::write(place.path().join(format!("{name}.yaml")), text).unwrap();
    let balancer = "addresses: [203.0.113.10], ports: [{name: http, protocol: TCP, port: 80}], backends: {static: [{address: 192.0.2.11}]}";
    for (kind, spec) in
        [("XdpLoadBalancer", balancer), ("XdpFilter", &format!("defaultAction: {default_action}"))]
    {
        let head = format!("apiVersion: sluice.dev/v1alpha1, kind: {kind}, metadata: {{name: shop}}");
        write(kind, &format!("{{{head}, spec: {{interfaces: {{names: [eth0]}}, {spec}}}}}"));
    }
    write(
        "fleet",
        "{adminNetworks: [home.example], addressPools: [{name: public, prefixes: [203.0.113.0/24], namespaces: [default]}]}",
    );
    let (mut index, mut registry) = (Index::default(), NodeRegistry::default());
    index.set_node("a", Node::default());
    index.update(Directory::new(place.path()).read().unwrap().into());
    let interface = InterfaceState { name: "eth0".into(), mode: "native".into(), ..Default::default() };
    let uids = index.state().entries.values().map(|entry| entry.uid.clone());
    let policies = uids
        .map(|uid| PolicyVerdict { uid, interfaces: vec![interface.clone()], ..Default::default() })
        .collect();
    let stage = VerdictStage::Programmed.into();
    let plan =
        ResourceVerdict { key: "plan".into(), hash: vec![0; 32], stage, policies, ..Default::default() };
    let facts = Some(NodeFacts {
        nics: vec![Nic { name: "eth0".into(), mac: "02:00:00:00:00:01".into(), ..Nic::default() }],
        ..Default::default()
    });
    registry.connected("a", &Hello { facts, ..Hello::default() }, Monotonic(0));
    registry.verdicts("a", &Verdicts { resources: vec![plan], ..Verdicts::default() }, Monotonic(0));
    let (mut status, snapshot) = (FleetStatus::default(), index.snapshot());
    status.addresses = AddressFacts::of(&index, &snapshot).into();
    (status.nodes, status.balancers, status.pools) =
        (registry.nodes().clone(), snapshot.balancers, snapshot.pools);
    status
}

#[test]
fn a_load_balancer_that_a_filter_cuts_off_has_a_warning() {
    for (default_action, expected) in [("Drop", "warning ShadowedByFilter"), ("Pass", "")] {
        let status = shop(default_action);
        assert_eq!(summary(&of_fleet(&status, Monotonic(0)).problems), expected);
        assert_eq!(summary(&of_node(&status, "a", Monotonic(0))), expected);
    }
}

#[test]
fn an_unserved_pool_address_in_external_ips_has_a_warning() {
    for (address, expected) in
        [("203.0.113.11", "warning NotAnnounced"), ("203.0.113.10", ""), ("192.0.2.7", "")]
    {
        let mut status = shop("Pass");
        let source = Arc::make_mut(&mut status.source);
        source.services =
            Some([(address.parse().unwrap(), "Service web/db (spec.externalIPs)".to_owned().into())].into());
        source.service_objects = Some(Default::default());
        assert_eq!(summary(&of_fleet(&status, Monotonic(0)).problems), expected, "{address}");
    }
}

#[test]
fn an_administrators_name_that_stops_resolving_has_a_warning() {
    for (error, expected) in [(None, ""), (Some("timed out".to_owned()), "warning LastGood")] {
        let (mut status, addresses) = (shop("Pass"), [IpAddr::from([192, 0, 2, 7])].into());
        status.hosts.insert(
            "home.example".into(),
            HostState { addresses, resolved_at: Some(0), error, ..HostState::default() },
        );
        assert_eq!(summary(&of_fleet(&status, Monotonic(0)).problems), expected);
    }
}

#[test]
fn a_filtered_interface_without_a_link_is_a_warning() {
    for (up, xdp_mode, expected) in
        [(true, "native", ""), (false, "", ""), (false, "native", "warning NoCarrier")]
    {
        let nic =
            Nic { up, xdp_mode: xdp_mode.to_owned(), details: Some(Default::default()), ..Nic::default() };
        let facts = sluice_proto::v1::NodeFacts { nics: vec![nic], ..Default::default() };
        let mut status = FleetStatus::default();
        let node = sluice_status::NodeState { connected: true, facts, ..Default::default() };
        status.nodes.insert("a".to_owned(), Arc::new(node));
        assert_eq!(summary(&of_fleet(&status, Monotonic(0)).problems), expected);
    }
}
