//! Tests filtering end to end without Kubernetes, from a saved file to dropped packets, status and counters.
//!
//! Needs root.

use std::time::Duration;

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::packets::simple;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;
use sluice_testkit::process::eventually;

const PATIENCE: Duration = Duration::from_secs(20);

fn fleet(prefix: &str, edges: usize) -> (Fleet, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    (Fleet::build(Options::unique(prefix, edges, directory.path())).unwrap(), directory)
}

fn policy(port: &str) -> String {
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: edge}}\nspec:\n  \
         interfaces: {{names: [eth0]}}\n  rules:\n  - name: flood\n    action: Drop\n    \
         match: {{protocols: [UDP], destinationPorts: [\"{port}\"]}}\n"
    )
}

/// Packets that a rule dropped on a node.
fn dropped(fleet: &Fleet, node: &str, rule: &str) -> u64 {
    let nodes = fleet.counters().unwrap_or_default();
    let counters = nodes.iter().filter(|found| found.node == node).flat_map(|found| &found.counters);
    counters.filter(|found| found.rule == rule && found.verdict == "drop").map(|found| found.packets).sum()
}

/// Sends `count` UDP datagrams to a port of an edge.
fn send(fleet: &Fleet, edge: usize, port: u16, count: u64) {
    let to = mac(&fleet.edges[edge].netns, "eth0").unwrap();
    let frame = simple::udp(
        [2, 0, 0, 0, 0, 9],
        to,
        [10, 80, edge as u8 + 1, 1],
        [10, 80, edge as u8 + 1, 2],
        4000,
        port,
    );
    let sender =
        Sender::start(&fleet.hub, &format!("to-edge-{}", edge + 1), 20_000, count, move |_, buffer| {
            buffer[..frame.len()].copy_from_slice(&frame);
            frame.len()
        });
    assert_eq!(sender.finish().unwrap(), count);
}

#[test]
fn a_saved_policy_drops_packets_on_every_node_with_exact_counters() {
    let (mut fleet, _directory) = fleet("slfp", 3);
    fleet.write_policy("edge.yaml", &policy("5353")).unwrap();
    fleet.start().unwrap();
    let first = fleet.wait_ready("edge", 3, "", PATIENCE).unwrap();
    for edge in 0..3 {
        send(&fleet, edge, 5353, 500);
        send(&fleet, edge, 5354, 500);
        let name = format!("edge-{}", edge + 1);
        let counted = eventually(PATIENCE, || Ok((dropped(&fleet, &name, "flood") >= 500).then_some(())));
        counted
            .unwrap_or_else(|error| panic!("{name}: {error:#}: {:?}{}", fleet.counters(), fleet.log_tails()));
        assert_eq!(dropped(&fleet, &name, "flood"), 500, "only the named port is dropped");
    }

    // An edit reaches every node, and the rule keeps its counter.
    fleet.write_policy("edge.yaml", &policy("5354")).unwrap();
    fleet.wait_ready("edge", 3, &first.hash, PATIENCE).unwrap();
    send(&fleet, 0, 5354, 300);
    send(&fleet, 0, 5353, 300);
    eventually(PATIENCE, || Ok((dropped(&fleet, "edge-1", "flood") >= 800).then_some(()))).unwrap();
    assert_eq!(dropped(&fleet, "edge-1", "flood"), 800);

    // A broken file leaves the previous version active.
    fleet.write_policy("edge.yaml", "kind: [broken").unwrap();
    send(&fleet, 1, 5354, 100);
    eventually(PATIENCE, || Ok((dropped(&fleet, "edge-2", "flood") >= 600).then_some(()))).unwrap();

    // A deleted policy is detached.
    std::fs::remove_file(fleet.policies().join("edge.yaml")).unwrap();
    eventually(PATIENCE, || {
        let link = fleet.edges[0].netns.ip(&["-d", "link", "show", "dev", "eth0"])?;
        Ok((!link.contains("xdp")).then_some(()))
    })
    .unwrap_or_else(|error| panic!("still attached: {error:#}{}", fleet.log_tails()));
}

#[test]
fn enforcement_outlives_agent_and_operator() {
    let (mut fleet, _directory) = fleet("slol", 1);
    fleet.write_policy("edge.yaml", &policy("5353")).unwrap();
    fleet.start().unwrap();
    fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    let epoch = fleet.epoch().unwrap();

    // The kernel keeps enforcing after both processes are killed.
    fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();
    fleet.operator.as_mut().unwrap().kill().unwrap();
    send(&fleet, 0, 5353, 400);
    let link = fleet.edges[0].netns.ip(&["-d", "link", "show", "dev", "eth0"]).unwrap();
    assert!(link.contains("xdp"), "nothing detaches: {link}");

    // After the restart, the epoch is unchanged and the counter includes the packets from the outage.
    fleet.start_operator().unwrap();
    fleet.start_agent(0).unwrap();
    fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    assert_eq!(fleet.epoch().unwrap(), epoch, "a restart keeps the epoch");
    eventually(PATIENCE, || Ok((dropped(&fleet, "edge-1", "flood") >= 400).then_some(()))).unwrap();
    assert_eq!(dropped(&fleet, "edge-1", "flood"), 400);

    // A restarted operator numbers its updates from 1 again, and the running agent must still reply to them.
    let before = fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    fleet.operator.as_mut().unwrap().kill().unwrap();
    fleet.start_operator().unwrap();
    fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    fleet.write_policy("edge.yaml", &policy("5354")).unwrap();
    fleet.wait_ready("edge", 1, &before.hash, PATIENCE).unwrap();
}

#[test]
fn a_filter_expires_on_time_without_the_operator() {
    let (mut fleet, _directory) = fleet("slen", 1);
    fleet.write_policy("edge.yaml", &policy("5353")).unwrap();
    fleet.start().unwrap();
    fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    let edge = |fleet: &Fleet| fleet.statuses().ok()?.into_iter().find(|status| status.name == "edge");
    let end = jiff::Timestamp::now() + Duration::from_secs(5);
    let brief = policy("5353").replace("spec:\n", &format!("spec:\n  expiresAt: \"{end}\"\n"));
    fleet.write_policy("edge.yaml", &brief).unwrap();
    let newest = || Ok(edge(&fleet).filter(|status| (status.generation, &*status.ready) == (2, "True")));
    assert_eq!(eventually(PATIENCE, newest).unwrap().programmed, 1);

    fleet.operator.as_mut().unwrap().kill().unwrap();
    let is_attached = |fleet: &Fleet| {
        fleet.edges[0].netns.ip(&["-d", "link", "show", "dev", "eth0"]).unwrap().contains("prog/xdp")
    };
    assert!(is_attached(&fleet) && jiff::Timestamp::now() < end);
    eventually(PATIENCE, || Ok((!is_attached(&fleet)).then_some(()))).unwrap();
    assert!(jiff::Timestamp::now() >= end, "the filter expired early");
    let applied =
        |fleet: &Fleet| fleet.edges[0].agent.as_ref().unwrap().log().matches("plan applied").count();
    eventually(PATIENCE, || Ok((applied(&fleet) == 3).then_some(()))).unwrap();

    // The restarted operator computes the same plan, so the agent has nothing to apply.
    fleet.start_operator().unwrap();
    let ended = || Ok(edge(&fleet).filter(|status| status.reason == "Expired"));
    let status = eventually(PATIENCE, ended).unwrap();
    assert_eq!((&*status.ready, status.desired), ("True", 0), "{status:?}");
    assert_eq!(applied(&fleet), 3);
}

/// Writes an address list, a set that reads it, and a filter that uses the set.
fn write_set(fleet: &Fleet, list: &str) {
    fleet.write_policy("strangers.txt", list).unwrap();
    let set = "apiVersion: sluice.dev/v1alpha1\nkind: XdpAddressSet\nmetadata: {name: strangers}\n\
               spec: {files: [strangers.txt]}\n";
    fleet.write_policy("strangers.yaml", set).unwrap();
    let filter = "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {name: edge}\nspec:\n  \
                  interfaces: {names: [eth0]}\n  rules:\n  - name: strangers\n    action: Drop\n    \
                  match: {sources: {sets: [strangers]}}\n";
    fleet.write_policy("edge.yaml", filter).unwrap();
}

#[test]
fn an_address_set_is_enforced_on_every_node_and_follows_its_list() {
    let (mut fleet, _directory) = fleet("slas", 2);
    // The list has the sender's address for the first node, but not for the second.
    write_set(&fleet, "10.80.1.1\n203.0.113.0/24\n");
    fleet.start().unwrap();
    fleet.wait_ready("edge", 2, "", PATIENCE).unwrap();
    let first = fleet.wait_ready("strangers", 2, "", PATIENCE).unwrap();
    let set = first.set.expect("a set's status");
    assert_eq!((set.entries, set.prefixes), (2, 2));
    assert_eq!(set.kernel_bytes, 3 * 4096 + sluice_abi::SET_FRONT as u64);
    (0..2).for_each(|edge| send(&fleet, edge, 4444, 300));
    eventually(PATIENCE, || Ok((dropped(&fleet, "edge-1", "strangers") >= 300).then_some(()))).unwrap();

    fleet.write_policy("strangers.txt", "10.80.2.1\n").unwrap();
    fleet.wait_ready("strangers", 2, &first.hash, PATIENCE).unwrap();
    (0..2).for_each(|edge| send(&fleet, edge, 4444, 200));
    eventually(PATIENCE, || Ok((dropped(&fleet, "edge-2", "strangers") >= 200).then_some(()))).unwrap();
    assert_eq!(dropped(&fleet, "edge-1", "strangers"), 300, "{}", fleet.log_tails());
    assert_eq!(dropped(&fleet, "edge-2", "strangers"), 200);

    // A restarted agent restores its plan and the set from disk.
    fleet.edges[1].agent.as_mut().unwrap().kill().unwrap();
    fleet.operator.as_mut().unwrap().kill().unwrap();
    fleet.start_agent(1).unwrap();
    send(&fleet, 1, 4444, 100);
    fleet.start_operator().unwrap();
    fleet.wait_ready("strangers", 2, "", PATIENCE).unwrap();
    eventually(PATIENCE, || Ok((dropped(&fleet, "edge-2", "strangers") >= 300).then_some(()))).unwrap();
}
