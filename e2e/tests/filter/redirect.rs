//! Tests the action Redirect, the `queues` match and steering rules on a live node, with the example AF_XDP consumer.
//!
//! Needs root.

mod node;

use std::collections::BTreeSet;

use sluice_proto::v1::PolicyStatus;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::eventually;

use node::{Listener, Node, PATIENCE, ip, take_test_address};

/// The destination ports of the rules `open` and `strict`, and one that no rule matches.
const OPEN: u16 = 5001;
const STRICT: u16 = 5002;
const OTHER: u16 = 5003;

/// Returns the rule `open`, with the default fallback, and the rule `strict`, which falls back to Drop.
fn rules(mode: &str, target: &str) -> String {
    format!(
        "
  attach: {{mode: {mode}}}
  rules:
  - name: open
    action: Redirect
    redirect: {{{target}}}
    match: {{protocols: [UDP], destinationPorts: ['{OPEN}']}}
  - name: strict
    action: Redirect
    redirect: {{{target}, fallback: Drop}}
    match: {{protocols: [UDP], destinationPorts: ['{STRICT}']}}
"
    )
}

fn is_ready(status: &PolicyStatus) -> bool {
    status.ready == "True" && status.programmed == 1
}

fn misses_socket(status: &PolicyStatus) -> bool {
    let mut failing = status.failing.iter();
    status.ready == "False"
        && failing.any(|node| node.reason == "SocketMissing" && node.message.contains("the socket app, so"))
}

/// Sends 50 datagrams to each rule while the target is missing. `round` counts the calls from 1.
fn assert_fallbacks(node: &Node, round: u64) {
    let [open, strict] = [OPEN, STRICT].map(|port| Listener::open(node.netns(), port));
    node.send(1000..1050, STRICT);
    node.send(1000..1050, OPEN);
    open.assert_received(1000..1050);
    node.assert_counted("open", "pass", 50 * round);
    node.assert_counted("strict", "drop", 50 * round);
    strict.assert_empty();
}

#[test]
fn a_socket_gets_its_packets_and_the_fallbacks_apply_without_it() {
    let node = Node::start("slrs", &rules("Native", "socket: app"));
    node.wait_for_status(misses_socket);
    assert_fallbacks(&node, 1);

    let mut consumer = node.consumer("app");
    let [open, other] = [OPEN, OTHER].map(|port| Listener::open(node.netns(), port));
    // Over three rounds, each queue gets more packets than the consumer has frames.
    for end in [2000, 3000, 4000] {
        node.send(end - 1000..end, OPEN);
        node.send(1000..1100, OTHER);
        consumer.assert_received(OPEN, 1000..end);
        other.assert_received(1000..1100);
    }
    node.assert_counted("open", "redirect", 3000);
    open.assert_empty();
    drop(open);
    node.wait_for_status(is_ready);

    consumer.process.kill().unwrap();
    assert_fallbacks(&node, 2);
    node.wait_for_status(misses_socket);

    let successor = node.consumer("app");
    node.send(1000..1100, STRICT);
    successor.assert_received(STRICT, 1000..1100);
}

mod slow {
    use super::*;

    #[test]
    fn a_registration_survives_an_agent_restart_and_an_edit() {
        let mut node = Node::start("slrr", &rules("Native", "socket: app"));
        node.wait_for_status(misses_socket);
        let mut consumer = node.consumer("app");
        let before = node.wait_for_status(is_ready);

        node.fleet.edges[0].agent.take().unwrap().kill().unwrap();
        node.send(1000..1100, STRICT);
        consumer.assert_received(STRICT, 1000..1100);

        node.fleet.start_agent(0).unwrap();
        let added = "  - {name: added, action: Drop, match: {protocols: [UDP], destinationPorts: ['9']}}\n";
        node.write(&(rules("Native", "socket: app") + added));
        node.wait_for_status(|status| is_ready(status) && status.hash != before.hash);
        node.send(1100..1200, STRICT);
        consumer.assert_received(STRICT, 1000..1200);

        // The restarted agent has replaced the registration socket of the killed one.
        consumer.process.kill().unwrap();
        let successor = node.consumer("app");
        node.send(1000..1100, STRICT);
        successor.assert_received(STRICT, 1000..1100);
    }

    #[test]
    fn a_socket_with_another_name_gets_nothing_in_generic_mode() {
        let node = Node::start("slrg", &rules("Generic", "socket: app"));
        let before = node.wait_for_status(misses_socket);
        let consumer = node.consumer("second");
        assert_fallbacks(&node, 1);

        node.write(&rules("Generic", "socket: second"));
        node.wait_for_status(|status| is_ready(status) && status.hash != before.hash);
        node.send(2000..2100, OPEN);
        consumer.assert_received(OPEN, 2000..2100);
    }

    #[test]
    fn an_interface_gets_its_packets_and_the_fallbacks_apply_without_it() {
        let node = Node::start("slri", &rules("Native", "interface: out"));
        let is_missing = |status: &PolicyStatus| {
            let mut failing = status.failing.iter();
            failing.any(|node| {
                node.reason == "RedirectTargetMissing" && node.message.contains("out does not exist")
            })
        };
        node.wait_for_status(is_missing);
        assert_fallbacks(&node, 1);

        let sink = Netns::create(&format!("{}-sink", node.fleet.options.prefix)).unwrap();
        ip(node.netns(), &format!("link add out type veth peer name in netns {}", sink.name()));
        take_test_address(&sink, "in");
        // A veth takes frames from native XDP only if its peer has GRO or an XDP program.
        assert!(sink.command("ethtool").args(["-K", "in", "gro", "on"]).status().unwrap().success());
        ip(node.netns(), "link set out up");
        node.wait_for_status(is_ready);

        let [forwarded, leaked] = [OPEN, OTHER].map(|port| Listener::open(&sink, port));
        let [open, other] = [OPEN, OTHER].map(|port| Listener::open(node.netns(), port));
        node.send(2000..2100, OPEN);
        node.send(2000..2100, OTHER);
        forwarded.assert_received(2000..2100);
        other.assert_received(2000..2100);
        node.assert_counted("open", "redirect", 100);
        leaked.assert_empty();
        open.assert_empty();
        drop(open);

        ip(node.netns(), "link del out");
        node.wait_for_status(is_missing);
        assert_fallbacks(&node, 2);
    }

    #[test]
    fn a_new_rule_finds_its_interface_from_its_first_packet() {
        let node =
            Node::start("slrf", "\n  rules: [{name: before, action: Drop, match: {protocols: [UDP]}}]");
        ip(node.netns(), "link add out type veth peer name in; link set in up; link set out up");
        let ready = |before: &str| node.wait_for_status(|status| is_ready(status) && status.hash != before);
        // This plan is Ready only once the agent knows the new interface.
        let other = "{name: before, action: Redirect, redirect: {interface: in}, match: {protocols: [UDP]}}";
        let first = ready("");
        node.write(&format!("\n  attach: {{mode: Generic}}\n  rules: [{other}]"));
        let second = ready(&first.hash);

        let flood = node.flood(STRICT);
        node.write(&rules("Generic", "interface: out"));
        ready(&second.hash);
        eventually(PATIENCE, || Ok((node.counted("strict", "redirect") > 0).then_some(()))).unwrap();
        flood.stop().unwrap();
        assert_eq!(node.counted("strict", "drop"), 0);
    }

    #[test]
    fn an_unsuitable_interface_is_reported_with_its_fix() {
        let node = Node::start("slru", &rules("Native", "interface: out"));
        let wait_for_rejection = |reason: &str, fix: &str| {
            node.wait_for_status(|status| {
                status.failing.iter().any(|node| node.reason == reason && node.message.contains(fix))
            })
        };
        ip(node.netns(), "tuntap add out mode tun; link set out up");
        wait_for_rejection("NoEthernet", "name an Ethernet interface");
        ip(node.netns(), "link del out; link add out mtu 1400 type veth peer name in; link set in up");
        wait_for_rejection("RedirectTargetMissing", "bring it up");
        ip(node.netns(), "link set out up");
        wait_for_rejection("EgressClosed", "ethtool -K PEER gro on");

        assert!(node.netns().command("ethtool").args(["-K", "in", "gro", "on"]).status().unwrap().success());
        let warns_of_mtu = |status: &PolicyStatus| {
            status
                .warnings
                .iter()
                .any(|text| text.contains("RedirectMtuTooSmall") && text.contains("raise it to 1500"))
        };
        node.wait_for_status(|status| is_ready(status) && warns_of_mtu(status));
        ip(node.netns(), "link set out mtu 1500");
        node.wait_for_status(|status| is_ready(status) && !warns_of_mtu(status));
    }

    #[test]
    fn the_queues_match_selects_the_packets_of_its_queues() {
        let spec = "
  rules:
  - {name: middle, action: Redirect, redirect: {socket: app}, match: {protocols: [UDP], queues: ['1-2']}}
";
        let node = Node::start("slrq", spec);
        node.wait_for_status(misses_socket);
        let (consumer, stack) = (node.consumer("app"), Listener::open(node.netns(), OPEN));
        // The flow hash spreads the source ports over the queues. The driver's statistics show how.
        node.send(1000..1400, OPEN);
        let per_queue = eventually(PATIENCE, || {
            let text =
                String::from_utf8(node.netns().command("ethtool").args(["-S", "eth1"]).output()?.stdout)?;
            let counts = text.lines().filter_map(|line| line.split_once("_xdp_packets: ")?.1.parse().ok());
            Ok(Some(counts.collect::<Vec<usize>>()).filter(|counts| counts.iter().sum::<usize>() == 400))
        });
        let per_queue = per_queue.unwrap();
        assert!(per_queue.len() == 4 && !per_queue.contains(&0), "{per_queue:?}");

        let redirected = consumer.packets(OPEN, per_queue[1] + per_queue[2]);
        let on_queue = |queue| redirected.iter().filter(|(found, _)| *found == queue).count();
        assert_eq!([0, 1, 2, 3].map(on_queue), [0, per_queue[1], per_queue[2], 0]);
        let passed = stack.take(per_queue[0] + per_queue[3]);
        assert_eq!(passed.len(), per_queue[0] + per_queue[3]);
        let all: BTreeSet<u16> = redirected.iter().map(|(_, source)| *source).chain(passed).collect();
        assert_eq!(all, (1000..1400).collect());
    }

    #[test]
    fn a_steering_rule_is_rejected_with_the_drivers_reason() {
        let rules =
            "\n  rules: [{name: discard, action: Drop, match: {protocols: [UDP], destinationPorts: ['9']}}]";
        let node = Node::start(
            "slrn",
            &format!("{rules}\n  steering: [{{name: dns, queue: 2, protocol: UDP, sourcePort: 53}}]"),
        );
        let status = node.wait_for_status(|status| status.rejected == 1 && !status.failing.is_empty());
        let failing = &status.failing[0];
        assert_eq!((status.ready.as_str(), failing.reason.as_str()), ("False", "SteeringRefused"));
        for part in ["rule dns on eth1 (driver veth)", "Operation not supported", "remove spec.steering"] {
            assert!(failing.message.contains(part), "{}", failing.message);
        }
        // The filter's other rules still apply.
        node.send(1000..1050, 9);
        node.assert_counted("discard", "drop", 50);

        node.write(rules);
        node.wait_for_status(is_ready);
    }
}
