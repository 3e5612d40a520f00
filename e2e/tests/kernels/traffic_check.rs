//! Runs the traffic check between three nodes with different NIC drivers.

use std::net::TcpListener;

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::process::run;

use super::guest::{self, configure, wait_for_status};

const PROTECTION: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata: {name: edge}
spec:
  interfaces: {names: [nic]}
";

const BALANCER: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata: {namespace: default, name: web}
spec:
  interfaces: {names: [nic]}
  addresses: [203.0.113.10]
  ports: [{name: http, protocol: TCP, port: 80}]
  hashing: {slots: 4096}
  backends: {static: [{address: 10.9.0.1}, {address: 10.9.0.2}, {address: 10.9.0.3}]}
  healthCheck: {enabled: false}
";

#[test]
#[ignore = "runs in a guest: make test-kernels"]
fn three_drivers_pass_the_traffic_check_and_stripped_tags_are_named() {
    guest::assert_in_guest();
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("chk", 3, directory.path())).unwrap();
    let mut servers = Vec::new();
    for ((host, edge), nic) in (1..).zip(&fleet.edges).zip(guest::TRAFFIC_CHECK) {
        guest::move_nic(nic, &edge.netns, "nic");
        configure(&edge.netns, &format!("addr add 10.9.0.{host}/24 dev nic; link set nic up"));
        servers.push(edge.netns.inside(|| Ok(TcpListener::bind("0.0.0.0:80")?)).unwrap());
    }
    let pools = "addressPools: [{name: public, prefixes: [203.0.113.0/24]}]";
    for (file, text) in [("fleet.yaml", pools), ("edge.yaml", PROTECTION), ("web.yaml", BALANCER)] {
        fleet.write_policy(file, text).unwrap();
    }
    fleet.start().unwrap();
    for policy in ["edge", "web"] {
        wait_for_status(&fleet, policy, |status| status.ready == "True" && status.programmed == 3);
    }
    let report = fleet.check_traffic(&[]).unwrap();
    for one in report.0.iter().filter(|one| one["name"] == "challenge") {
        println!("{} {}: {}", one["driver"], one["xdpMode"], one["message"]);
    }
    assert_eq!((report.problems(), report.passes()), (vec![], [3, 3, 3, 3, 6]), "{}", fleet.log_tails());
    igb_challenges_in_a_vlan_once_it_keeps_the_tags(&fleet);
}

fn igb_challenges_in_a_vlan_once_it_keeps_the_tags(fleet: &Fleet) {
    // A load balancer would be rejected on such an interface.
    std::fs::remove_file(fleet.policies().join("web.yaml")).unwrap();
    run("modprobe", &["8021q"]).unwrap();
    for (host, edge) in (1..=2).zip(&fleet.edges) {
        let device = "link add link nic name v7 type vlan id 7; link set v7 up";
        configure(&edge.netns, &format!("{device}; addr add 10.9.7.{host}/24 dev v7"));
    }
    let wait_for_warning = |is_wanted: bool| {
        wait_for_status(fleet, "edge", |status| {
            status.ready == "True" && status.warnings.concat().contains("VlanTagsStripped") == is_wanted
        })
    };
    wait_for_warning(true);
    // The check pairs only addresses that their nodes have reported, and the warning needs the report of only one node.
    let have_both_reported = || {
        let request = sluice_proto::v1::ListRequest::default();
        let nodes =
            fleet.ask(async |mut operator| Ok(operator.list_nodes(request).await?.into_inner().nodes));
        let addresses =
            nodes.unwrap().into_iter().filter_map(|node| node.facts).flat_map(|facts| facts.addresses);
        addresses.filter(|address| address.starts_with("10.9.7.")).count() == 2
    };
    let patience = std::time::Duration::from_secs(60);
    sluice_testkit::process::assert_eventually("the addresses in the VLAN", patience, have_both_reported);
    let report = fleet.check_traffic(&["--node", "edge-2"]).unwrap();
    assert!(report.only_says(&["Failed transmit", "ethtool -K nic rxvlan off"]), "{report:#?}");
    fleet.edges[1].netns.run("ethtool", &["-K", "nic", "rxvlan", "off"]).unwrap();
    wait_for_warning(false);
    let report = fleet.check_traffic(&["--node", "edge-2"]).unwrap();
    assert_eq!((report.problems(), report.passes()), (vec![], [2, 2, 2, 2, 0]));
}
