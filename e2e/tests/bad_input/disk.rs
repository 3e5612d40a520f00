//! Tests the operator and the agent with a full disk.

use std::net::Ipv4Addr;

use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::traffic::{Route, Traffic};
use sluice_testkit::disk::Disk;
use sluice_testkit::process::tail;

use crate::alerts;

use super::{PATIENCE, assert_documented, fleet, policy};

/// Starts traffic through the filter `flood`, which the tests never edit.
fn flood(fleet: &Fleet) -> Traffic {
    fleet.wait_ready("flood", 1, "", PATIENCE).unwrap();
    let route = Route {
        from: &fleet.hub,
        to: &fleet.edges[0].netns,
        interface: "to-edge-1",
        address: Ipv4Addr::new(10, 80, 1, 2),
        passed: 7001,
        dropped: 7002,
    };
    let traffic = Traffic::start(route, 20_000).unwrap();
    traffic.flow(PACKETS_PER_STEP, PATIENCE).unwrap();
    traffic
}

fn no_verdict_was_wrong(traffic: Traffic) {
    traffic.flow(PACKETS_PER_STEP, PATIENCE).unwrap();
    let tally = traffic.stop().unwrap();
    assert_eq!(tally.wrong(), 0, "{tally:?}");
}

const PACKETS_PER_STEP: u64 = 2_000;

const FLOOD: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: flood}
spec:
  interfaces: {names: [eth0]}
  rules: [{name: flood, action: Drop, match: {protocols: [UDP], destinationPorts: ['7002']}}]
";

/// A realistic list size that does not fit into the free pages of the database file.
const ADDRESSES: u32 = 200_000;

const WITH_SET: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata: {name: strangers}
spec: {files: [strangers.txt]}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: edge}
spec:
  interfaces: {names: [eth0]}
  rules:
  - {name: strangers, action: Drop, match: {sources: {sets: [strangers]}}}
";

mod slow {
    use super::*;

    #[test]
    fn an_operator_reports_a_full_disk_and_restarts_once_space_is_free() {
        let (mut fleet, _directory) = fleet("slbo", 1);
        let disk = Disk::at(fleet.data()).unwrap();
        fleet.write_policy("edge.yaml", &policy("edge", "eth0", 1)).unwrap();
        fleet.write_policy("flood.yaml", FLOOD).unwrap();
        fleet.start().unwrap();
        let ready = fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
        let traffic = flood(&fleet);
        disk.fill().unwrap();
        fleet.write_policy("edge.yaml", &policy("edge", "eth0", 250)).unwrap();
        let operator = fleet.operator.as_mut().unwrap();
        let status = operator.wait(PATIENCE).unwrap();
        let said = tail(&operator.log(), 1);
        assert!(!status.success() && said.contains("No space left on device"), "{status}: {said}");
        assert_documented(&said);
        assert!(fleet.is_attached(0).unwrap(), "the program stays attached");

        disk.make_room().unwrap();
        fleet.start_operator().unwrap();
        fleet.wait_ready("edge", 1, &ready.hash, PATIENCE).unwrap();
        no_verdict_was_wrong(traffic);
        fleet.operator.as_mut().unwrap().stop(PATIENCE).unwrap();
    }

    #[test]
    fn an_agent_with_a_full_disk_applies_an_edit_and_alerts_until_space_is_free() {
        let (mut fleet, _directory) = fleet("slba", 1);
        let disk = Disk::at(fleet.state(0)).unwrap();
        fleet.write_policy("edge.yaml", &policy("edge", "eth0", 1)).unwrap();
        fleet.write_policy("flood.yaml", FLOOD).unwrap();
        fleet.start().unwrap();
        let ready = fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
        let traffic = flood(&fleet);
        disk.fill().unwrap();
        fleet.write_policy("edge.yaml", &policy("edge", "eth0", 250)).unwrap();
        fleet.wait_ready("edge", 1, &ready.hash, PATIENCE).unwrap();
        alerts::expect(&fleet, &["SluiceStateNotKept edge-1"]);

        disk.make_room().unwrap();
        alerts::expect(&fleet, &[]);
        no_verdict_was_wrong(traffic);
        fleet.edges[0].agent.as_mut().unwrap().stop(PATIENCE).unwrap();
    }

    #[test]
    fn an_agent_with_a_full_disk_applies_a_set() {
        let (mut fleet, _directory) = fleet("slbs", 1);
        let disk = Disk::at(fleet.state(0)).unwrap();
        let list = |addresses: u32| -> String {
            (0..addresses).map(|address| format!("{}\n", Ipv4Addr::from(0x0a00_0000 + 5 * address))).collect()
        };
        fleet.write_policy("strangers.txt", &list(1)).unwrap();
        fleet.write_policy("edge.yaml", WITH_SET).unwrap();
        fleet.start().unwrap();
        let ready = fleet.wait_ready("strangers", 1, "", PATIENCE).unwrap();
        disk.fill().unwrap();
        fleet.write_policy("strangers.txt", &list(ADDRESSES)).unwrap();
        let ready = fleet.wait_ready("strangers", 1, &ready.hash, PATIENCE).unwrap();
        assert_eq!(ready.set.map(|set| set.entries), Some(ADDRESSES.into()));
        assert!(fleet.edges[0].agent.as_ref().unwrap().log().contains("keeping the state in memory"));
        fleet.edges[0].agent.as_mut().unwrap().stop(PATIENCE).unwrap();
    }
}
