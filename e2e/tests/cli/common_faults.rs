//! Causes common faults one at a time, and checks that `status` names each cause once, in its first three lines.

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::process::eventually;

use super::fleet::{Cli, PATIENCE};

/// The lines of a terminal.
const SCREEN: usize = 24;
const HEALTHY_FILTERS: [&str; 4] = ["a", "b", "c", "d"];
const POOLS: &str = "addressPools: [{name: public, prefixes: [203.0.113.0/24], namespaces: [shop]}]\n";

fn object(kind: &str, metadata: &str, spec: &str) -> String {
    format!(
        "---\n{{apiVersion: sluice.dev/v1alpha1, kind: {kind}, metadata: {{{metadata}}}, spec: {{{spec}}}}}\n"
    )
}

fn filter(name: &str, interfaces: &str, matches: &str) -> String {
    let spec = format!(
        "interfaces: {{names: [{interfaces}]}}, rules: [{{name: r, action: Drop, match: {{{matches}}}}}]"
    );
    object("XdpFilter", &format!("name: {name}"), &spec)
}

fn closing(name: &str, interfaces: &str) -> String {
    let port = 7_000 + u16::from(name.as_bytes()[0]);
    filter(name, interfaces, &format!("protocols: [UDP], destinationPorts: [{port}]"))
}

fn balancer(address: &str, health_check: &str) -> String {
    let spec = format!(
        "addresses: [{address}], ports: [{{name: http, protocol: TCP, port: 80}}], interfaces: {{names: [eth0]}}, \
         backends: {{static: [{{address: 10.80.1.1}}]}}, healthCheck: {health_check}"
    );
    object("XdpLoadBalancer", "namespace: shop, name: web", &spec)
}

fn wait_for_status(fleet: &Fleet, what: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    let mut status = String::new();
    let result = eventually(PATIENCE, || {
        status = Cli(fleet).run("status").out;
        Ok(is_wanted(&status).then_some(()))
    });
    assert!(result.is_ok(), "waited in vain for {what}:\n{status}");
    status
}

fn wait_until_healthy(fleet: &Fleet) {
    let is_healthy =
        |status: &str| status.starts_with("FILTER") && status.lines().count() == 1 + HEALTHY_FILTERS.len();
    wait_for_status(fleet, "a healthy fleet", is_healthy);
}

/// Waits until the first three lines have all these texts, and the first of them appears nowhere else.
fn assert_cause(fleet: &Fleet, texts: &[&str]) {
    let names_cause = |status: &str| {
        let top = Vec::from_iter(status.lines().take(3)).join("\n");
        texts.iter().all(|text| top.contains(text)) && status.matches(texts[0]).count() == 1
    };
    let status = wait_for_status(fleet, &format!("{texts:?}"), names_cause);
    println!("{status}");
    assert!(status.lines().count() <= SCREEN && status.len() < 200 * SCREEN, "{status}");
    assert!(!status.contains("epoch "), "{status}");
}

fn check_file(fleet: &Fleet, text: &str, cause: &[&str]) {
    fleet.write_policy("fault.yaml", text).unwrap();
    assert_cause(fleet, cause);
    std::fs::remove_file(fleet.policies().join("fault.yaml")).unwrap();
    wait_until_healthy(fleet);
}

#[test]
fn status_begins_with_the_cause_of_each_common_fault() {
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("slcf", 2, directory.path())).unwrap();
    fleet.accept_xdp_frames().unwrap();
    let healthy = HEALTHY_FILTERS.map(|name| closing(name, "eth0")).concat();
    fleet.write_policy("fleet.yaml", POOLS).unwrap();
    fleet.write_policy("healthy.yaml", &healthy).unwrap();
    fleet.start().unwrap();
    wait_until_healthy(&fleet);

    let uses_set = filter("x", "eth0", "sources: {sets: [bad]}");
    let bad_prefixes =
        Vec::from_iter((0..4_000).map(|number| format!("{{cidr: 10.0.0.{}}}", 300 + number))).join(", ");
    let unselected =
        closing("x", "eth0").replace("spec: {", "spec: {nodeSelector: {matchLabels: {zone: none}}, ");
    let faults: [(String, &[&str]); 9] = [
        ("spec: [\n".to_owned(), &["fault.yaml"]),
        (filter("x", "eth0", "protocols: [UPD]"), &["\"UPD\"", "XdpFilter/x", "protocols"]),
        (object("XdpAddressSet", "name: bad", &format!("entries: [{bad_prefixes}]")), &["10.0.0.300"]),
        (
            closing("x", "eth0, wg0") + &closing("z", "eth0, wg0"),
            &["InterfaceMissing", "wg0", "XdpFilter/x, XdpFilter/z"],
        ),
        (uses_set.clone(), &["XdpFilter/x: UnknownSet", "bad"]),
        (object("XdpAddressSet", "name: bad", "files: [missing.txt]") + &uses_set, &["missing.txt"]),
        (unselected, &["no node is selected", "XdpFilter/x"]),
        (balancer("198.51.100.1", "{enabled: false}"), &["198.51.100.1", "AddressNotGranted"]),
        (
            balancer("203.0.113.1", "{tcp: {port: 81}, interval: 1s, timeout: 500ms}"),
            &["Connection refused", "NoHealthyBackends: 1 of 1 backends", "10.80.1.1", "shop/web"],
        ),
    ];
    for (text, cause) in faults {
        check_file(&fleet, &text, cause);
    }

    // The deletion guard would count the last fault's object too, if it had left within two seconds.
    std::thread::sleep(std::time::Duration::from_millis(2_500));
    std::fs::remove_file(fleet.policies().join("healthy.yaml")).unwrap();
    assert_cause(&fleet, &["confirm-deletion", "4 objects"]);
    fleet.write_policy("healthy.yaml", &healthy).unwrap();
    wait_until_healthy(&fleet);

    fleet.edges[1].agent.as_mut().unwrap().stop(PATIENCE).unwrap();
    assert_cause(&fleet, &["not responding", "XdpNode/edge-2", "affects: XdpFilter/a", "next: on edge-2"]);
    fleet.start_agent(1).unwrap();
    wait_until_healthy(&fleet);

    // The operator loses its store, and the source one of the filters.
    fleet.operator.as_mut().unwrap().stop(PATIENCE).unwrap();
    std::fs::remove_dir_all(fleet.data().join("raft")).unwrap();
    fleet.write_policy("healthy.yaml", &healthy.replace(&closing("d", "eth0"), "")).unwrap();
    fleet.start_operator().unwrap();
    assert_cause(&fleet, &["kubectl sluice recover", "XdpNode/edge-1, XdpNode/edge-2"]);
}
