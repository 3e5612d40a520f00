//! Tests that external changes to interfaces, BPF links and pins are repaired within a second, counted and reported.

use std::time::{Duration, Instant};

use aya::programs::links::{FdLink, PinnedLink};
use aya::programs::xdp::XdpLink;
use aya::programs::{ProgramError, Xdp};
use aya_obj::programs::XdpAttachType;
use nix::sys::signal::Signal;
use sluice_distribute::AgentEventKind;
use sluice_plan::{Interfaces, NodePlan};
use sluice_proto::v1::{Drift, VerdictStage};
use sluice_testkit::process::Process;

use crate::foreign_programs::ForeignProgram;
use crate::network::{CONTROL, Network, WAN, eventually, run};
use crate::operator::Operator;
use crate::plans::{drops_ping, drops_ping_natively};
use crate::{Node, fully_programmed, rejected_policy};

/// The maximum time from an external change to its repair.
const REPAIR_LIMIT: Duration = Duration::from_secs(1);

/// Starts an operator and an agent, and applies a plan that drops pings on `wan`.
async fn start_enforcing(node: &Node<'_>) -> (Operator, Process) {
    start_with(node, &drops_ping(1, "wan")).await
}

async fn start_with(node: &Node<'_>, plan: &NodePlan) -> (Operator, Process) {
    let mut operator = Operator::start(node.dir.path()).await;
    let agent = node.start();
    operator.plan(1, plan);
    assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
    assert!(!node.network.answers_ping(WAN) && node.network.answers_ping(CONTROL));
    (operator, agent)
}

fn assert_repaired_in_time(description: &str, start_time: Instant, condition: impl FnMut() -> bool) {
    eventually(description, condition);
    let elapsed = start_time.elapsed();
    println!("{description}: {elapsed:?}");
    assert!(elapsed <= REPAIR_LIMIT, "{description}: {elapsed:?}");
}

/// Asserts that the agent reports the drift and counts it once.
async fn assert_reported_once(
    network: &Network,
    operator: &mut Operator,
    drift_kind: &str,
    interface: &str,
    repaired: bool,
) {
    let drift = operator.wait_for(|kind| drift(&kind, drift_kind)).await;
    assert_counted_once(network, &drift, drift_kind, interface, repaired);
}

/// Waits for the drift report and the policy's rejection, in either order. Returns the reason for the rejection.
async fn wait_for_drift_and_rejection(
    network: &Network,
    operator: &mut Operator,
    drift_kind: &str,
    interface: &str,
    repaired: bool,
) -> String {
    let (mut drifted, mut rejected) = (None, None);
    let both = operator.wait_for(|kind| {
        drifted = drifted.take().or_else(|| drift(&kind, drift_kind));
        rejected = rejected.take().or_else(|| rejected_policy(kind));
        drifted.clone().zip(rejected.clone())
    });
    let (drift, policy) = both.await;
    assert_counted_once(network, &drift, drift_kind, interface, repaired);
    policy.reason
}

fn assert_counted_once(network: &Network, drift: &Drift, drift_kind: &str, interface: &str, repaired: bool) {
    assert_eq!((drift.place.as_str(), drift.repaired, drift.count), (interface, repaired, 1), "{drift_kind}");
    assert!(drift.age_ms < 5_000, "{drift:?}");
    let series = format!("sluice_agent_drift_total{{what=\"{drift_kind}\"}} 1");
    let metrics = network.get(9500, "/metrics");
    assert!(metrics.contains(&series), "{series} in {metrics}");
}

fn drift(kind: &AgentEventKind, drift_kind: &str) -> Option<Drift> {
    let AgentEventKind::Report(report) = kind else { return None };
    report.drift.iter().find(|drift| drift.what == drift_kind).cloned()
}

fn detach(node: &Node<'_>) {
    let mut command = node.network.edge.command("bpftool");
    let detached = command.args(["link", "detach", "pinned"]).arg(node.only_link()).status();
    assert!(detached.expect("bpftool runs").success());
}

mod alone {
    use super::*;

    #[test]
    fn detached_program_is_reattached() {
        let Some(network) = Network::new("tamper") else { return };
        let node = Node::new(&network);
        network.in_hub(async {
            let (mut operator, agent) = start_enforcing(&node).await;
            // Pause the agent, so that it cannot repair the link before the test sees pings pass.
            agent.signal(Signal::SIGSTOP).unwrap();
            detach(&node);
            assert!(network.answers_ping(WAN), "pings pass while the program is detached");
            let start_time = Instant::now();
            agent.signal(Signal::SIGCONT).unwrap();
            assert_repaired_in_time("the program to be reattached", start_time, || {
                network.xdp_on("wan").is_some()
            });
            assert_reported_once(&network, &mut operator, "program_detached", "wan", true).await;
            assert!(!network.answers_ping(WAN));
            operator.stop().await;
        });
    }

    /// The kernel sends no notification when a pin is removed.
    #[test]
    fn removed_pin_is_restored() {
        let Some(network) = Network::new("unpin") else { return };
        let node = Node::new(&network);
        network.in_hub(async {
            let (mut operator, _agent) = start_enforcing(&node).await;
            let link = node.only_link();
            let start_time = Instant::now();
            std::fs::remove_file(&link).expect("remove the pin");
            assert_repaired_in_time("the pin to be restored", start_time, || link.exists());
            assert_reported_once(&network, &mut operator, "pin_removed", "wan", true).await;
            assert!(!network.answers_ping(WAN));
            operator.stop().await;
        });
    }

    /// A change to another interface makes the agent rescan. Some of the removals coincide with a rescan.
    #[test]
    fn pin_removed_during_an_interface_rescan_is_restored() {
        let Some(network) = Network::new("unpins") else { return };
        let node = Node::new(&network);
        network.plug("lan", "10.95.0");
        network.in_hub(async {
            let (operator, _agent) = start_enforcing(&node).await;
            let link = node.only_link();
            for round in 0..40 {
                run(
                    "ip",
                    &["-n", network.edge.name(), "link", "set", "lan", "mtu", &format!("{}", 1400 + round)],
                );
                std::thread::sleep(Duration::from_millis(round * 3));
                let start_time = Instant::now();
                std::fs::remove_file(&link).expect("remove the pin");
                assert_repaired_in_time(
                    &format!("the pin to be restored (removed after {} ms)", round * 3),
                    start_time,
                    || link.exists(),
                );
            }
            operator.stop().await;
        });
    }

    /// Any process that may load BPF programs can replace the program of the agent's link.
    #[test]
    fn replaced_program_of_a_link_is_restored() -> Result<(), ProgramError> {
        let Some(network) = Network::new("swap") else { return Ok(()) };
        let node = Node::new(&network);
        network.in_hub(async {
            let (mut operator, _agent) = start_enforcing(&node).await;
            let agent_program = network.running_on("wan");
            let foreign = ForeignProgram::load(&network, "xsk_def_xdp_prog.o");
            let mut program = Xdp::from_pin(&foreign.pin, XdpAttachType::Interface)?;
            let link = PinnedLink::from_pin(node.only_link()).expect("open the agent's link");
            let link = XdpLink::try_from(FdLink::from(link)).expect("the link is an XDP link");
            let start_time = Instant::now();
            program.attach_to_link(link)?;
            assert_repaired_in_time("the agent's program to be attached", start_time, || {
                network.running_on("wan") == agent_program
            });
            assert_reported_once(&network, &mut operator, "program_replaced", "wan", true).await;
            assert!(!network.answers_ping(WAN));
            operator.stop().await;
            Ok(())
        })
    }

    #[test]
    fn displaced_link_is_reported_and_restored_after_the_foreign_program_is_removed() {
        let Some(network) = Network::new("usurp") else { return };
        let node = Node::new(&network);
        network.in_hub(async {
            let (mut operator, agent) = start_with(&node, &drops_ping_natively("wan")).await;
            let foreign = ForeignProgram::load(&network, "xsk_def_xdp_prog.o");
            // Pause the agent, so that it sees both changes at once.
            agent.signal(Signal::SIGSTOP).unwrap();
            detach(&node);
            let id = foreign.attach(&network, "xdpdrv", "wan");
            agent.signal(Signal::SIGCONT).unwrap();
            let reason =
                wait_for_drift_and_rejection(&network, &mut operator, "program_detached", "wan", false);
            assert_eq!(reason.await, "ForeignProgram");
            assert_eq!(network.xdp_on("wan"), Some(id), "the foreign program stays attached");
            let start_time = Instant::now();
            run("ip", &["-n", network.edge.name(), "link", "set", "dev", "wan", "xdpdrv", "off"]);
            assert_repaired_in_time("the agent's program to be attached", start_time, || {
                network.xdp_on("wan").is_some()
            });
            operator.wait_for(fully_programmed).await;
            assert!(!network.answers_ping(WAN));
            operator.stop().await;
        });
    }

    #[test]
    fn renamed_interface_keeps_its_filter() {
        let Some(network) = Network::new("rename") else { return };
        let node = Node::new(&network);
        network.in_hub(async {
            let (mut operator, _agent) = start_enforcing(&node).await;
            let rename = "ip link set wan down; ip link set wan name lan; ip link set lan up";
            network.edge.run("sh", &["-ec", rename]).expect("rename the interface");
            assert_reported_once(&network, &mut operator, "interface_renamed", "lan", true).await;
            assert!(network.xdp_on("lan").is_some());
            assert!(!network.answers_ping(WAN));
            operator.stop().await;
        });
    }

    #[test]
    fn recreated_interface_is_filtered_again() {
        let Some(network) = Network::new("again") else { return };
        let node = Node::new(&network);
        network.in_hub(async {
            let (mut operator, _agent) = start_enforcing(&node).await;
            network.unplug("wan");
            let reason = wait_for_drift_and_rejection(&network, &mut operator, "interface_gone", "wan", true);
            assert_eq!(reason.await, "InterfaceMissing");
            network.plug("wan", WAN);
            assert_repaired_in_time("the agent's program to be attached", Instant::now(), || {
                network.xdp_on("wan").is_some()
            });
            operator.wait_for(fully_programmed).await;
            assert!(!network.answers_ping(WAN));
            operator.stop().await;
        });
    }

    /// The program stays attached, and the agent verifies that again.
    #[test]
    fn interface_flap_is_counted_and_the_filter_stays_attached() {
        let Some(network) = Network::new("flip") else { return };
        let node = Node::new(&network);
        network.in_hub(async {
            let (mut operator, _agent) = start_enforcing(&node).await;
            let agent_program = network.running_on("wan");
            for state in ["down", "up"] {
                run("ip", &["-n", network.edge.name(), "link", "set", "wan", state]);
            }
            assert_reported_once(&network, &mut operator, "interface_down", "wan", true).await;
            assert_eq!(network.running_on("wan"), agent_program);
            assert!(!network.answers_ping(WAN));
            operator.stop().await;
        });
    }

    /// The agent reports only the simultaneous changes to the node's own interfaces.
    #[test]
    fn removal_of_pod_interfaces_is_not_reported_as_drift() {
        let Some(network) = Network::new("pods") else { return };
        let node = Node::new(&network);
        let edge = network.edge.name();
        network.plug("lan", "10.95.0");
        for (interface, pod) in [("cali0", "pod0"), ("cali1", "pod1")] {
            run("ip", &["-n", edge, "link", "add", interface, "type", "veth", "peer", "name", pod]);
            for end in [interface, pod] {
                run("ip", &["-n", edge, "link", "set", end, "up"]);
            }
        }
        let mut plan = drops_ping(1, "wan");
        let patterns = vec!["lan".to_owned(), "cali*".to_owned()];
        plan.filters.parts.iter_mut().for_each(|part| part.interfaces.patterns = patterns.clone());
        // Each new address triggers a rescan. The agent does not report an interface that disappears during a rescan.
        eventually("link-local addresses", || network.has_link_local_addresses());
        network.in_hub(async {
            let mut operator = Operator::start(node.dir.path()).await;
            let agent = node.start();
            operator.plan(1, &plan);
            assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
            assert!(network.xdp_on("cali0").is_some() && network.xdp_on("cali1").is_some());
            // Pause the agent, so that it sees both deletions at once.
            agent.signal(Signal::SIGSTOP).unwrap();
            ["cali0", "wan"].iter().for_each(|interface| network.unplug(interface));
            agent.signal(Signal::SIGCONT).unwrap();
            assert_reported_once(&network, &mut operator, "interface_gone", "wan", true).await;
            for interface in ["cali1", "lan"] {
                run("ip", &["-n", edge, "link", "set", interface, "down"]);
            }
            assert_reported_once(&network, &mut operator, "interface_down", "lan", true).await;
            operator.stop().await;
        });
    }

    /// A flood or a link failure can also remove the default route.
    #[test]
    fn filter_stays_on_an_interface_that_loses_its_default_route() {
        let Some(network) = Network::new("route") else { return };
        let node = Node::new(&network);
        let route = |action: &str| {
            run("ip", &["-n", network.edge.name(), "route", action, "default", "via", "10.94.0.1"])
        };
        route("add");
        let default_route_plan = |generation| {
            let mut plan = drops_ping(generation, "wan");
            let interfaces = Interfaces { default_route: true, ..Interfaces::default() };
            plan.filters.parts.iter_mut().for_each(|part| part.interfaces = interfaces.clone());
            plan
        };
        network.in_hub(async {
            let mut operator = Operator::start(node.dir.path()).await;
            let _agent = node.start();
            operator.plan(1, &default_route_plan(1));
            assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
            assert!(!network.answers_ping(WAN) && network.answers_ping(CONTROL));
            route("del");
            eventually("the agent to log the route change", || node.log().contains("DefaultRoutesChanged"));
            operator.plan(2, &default_route_plan(2));
            assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
            assert!(!network.answers_ping(WAN), "a newer generation also filters wan");
            // Add a default route on another uplink.
            run("ip", &["-n", network.edge.name(), "route", "add", "default", "via", "10.93.0.1"]);
            eventually("the filter to be attached to eth0", || network.xdp_on("eth0").is_some());
            operator.plan(3, &default_route_plan(3));
            assert_eq!(operator.verdict(3).await.stage(), VerdictStage::Programmed);
            assert!(!network.answers_ping(WAN), "the filter also stays on wan");
            operator.stop().await;
        });
    }
}
