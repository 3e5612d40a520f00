//! Integration tests of the agent binary on a real kernel, against the operator's real distribution server.

mod boots;
mod confirm_timeout;
mod disk_full;
mod drift;
mod expiry;
mod foreign_programs;
mod marks;
mod metrics_access;
mod network;
mod operator;
mod plans;
mod sets;
mod signatures;
mod store;
mod vips;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use network::{CONTROL, Network, eventually};
use nix::sys::signal::Signal;
use operator::{ADDRESS, NODE, Operator};
use plans::drops_ping;
use sluice_distribute::AgentEventKind;
use sluice_plan::{Hash, NodePlan};
use sluice_proto::v1::{BackendHealth, PolicyVerdict, VerdictStage};
use sluice_raft::Bytes;
use sluice_testkit::process::Process;
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_sluice-agent");

/// One node's state directory and BPF pins. Starts agent processes that use them.
struct Node<'a> {
    network: &'a Network,
    dir: TempDir,
    bpffs: PathBuf,
}

impl<'a> Node<'a> {
    fn new(network: &'a Network) -> Node<'a> {
        let bpffs = Path::new("/sys/fs/bpf").join(network.edge.name());
        Node { network, dir: TempDir::new().expect("create the directory"), bpffs }
    }

    fn start(&self) -> Process {
        self.start_with(&[])
    }

    fn start_with(&self, arguments: &[&str]) -> Process {
        let mut command = self.command();
        command.args(arguments);
        self.start_command(command)
    }

    fn start_command(&self, mut command: Command) -> Process {
        command.args(["--node", NODE, "--operator", ADDRESS, "--metrics", "127.0.0.1:9500"]);
        command.arg("--ca").arg(self.dir.path().join("ca.crt"));
        command.arg("--token-file").arg(self.dir.path().join("token"));
        command.arg("--state").arg(self.dir.path().join("state")).arg("--bpffs").arg(&self.bpffs);
        Process::start("agent", self.dir.path(), command).expect("the agent starts")
    }

    fn command(&self) -> Command {
        self.network.edge.command(PROGRAM)
    }

    fn detach(&self) -> String {
        let mut command = self.command();
        command
            .arg("detach")
            .arg("--state")
            .arg(self.dir.path().join("state"))
            .arg("--bpffs")
            .arg(&self.bpffs);
        let output = command.output().expect("the detach command runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("the output is UTF-8")
    }

    fn only_link(&self) -> PathBuf {
        let links =
            std::fs::read_dir(self.bpffs.join("links")).expect("the directory of pinned links exists");
        links.flatten().next().expect("a link is pinned").path()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("agent.log")).unwrap_or_default()
    }
}

impl Drop for Node<'_> {
    /// Removing a link's last pin detaches its program.
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.bpffs);
        if std::thread::panicking() {
            eprintln!("the agent's log:\n{}", self.log());
        }
    }
}

#[test]
fn plan_is_enforced_verified_counted_and_removed() {
    let Some(network) = Network::new("path") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        let hello = operator.wait_for(hello).await;
        assert_eq!((hello.node.as_str(), hello.fleet_hash.len()), (NODE, 0));
        let facts = hello.facts.expect("the Hello has node facts");
        assert_eq!(facts.nics[0].name, "eth0");
        assert_eq!(facts.addresses, ["10.93.0.2", "10.94.0.2"]);
        let advertised = hello.capabilities.expect("the Hello has capabilities");
        assert!(
            advertised.kernel.contains('.') && advertised.tcx == sluice_datapath::tcx(),
            "{advertised:?}"
        );
        assert!(advertised.entries == 10_240 && advertised.set_prefixes.is_power_of_two(), "{advertised:?}");
        assert!(network.control_answers_ping());

        let hash = operator.plan(1, &drops_ping(1, "eth0"));
        let verdict = operator.verdict(1).await;
        assert_eq!((verdict.stage(), verdict.hash.as_slice()), (VerdictStage::Programmed, &hash.0[..]));
        let program = verdict.program.expect("the verdict describes the loaded program");
        assert!(program.verified_instructions > 1000 && program.jited_bytes > 1000, "{program:?}");
        assert!((1..10_000).contains(&program.ns_per_packet), "{program:?}");
        let policy = &verdict.policies[0];
        assert_eq!((policy.uid.as_str(), policy.interfaces[0].mode.as_str()), ("uid-edge", "native"));
        assert!(!network.control_answers_ping());

        let counter = operator
            .wait_for(|kind| match kind {
                AgentEventKind::Report(report) => report.counters.into_iter().next(),
                _ => None,
            })
            .await;
        assert_eq!((counter.policy_uid.as_str(), counter.name.as_str()), ("uid-edge", "no-ping"));
        assert_eq!((counter.verdict.as_str(), counter.packets, counter.bytes), ("drop", 1, 98));

        operator.plan(2, &NodePlan::default());
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        assert!(network.control_answers_ping());
        operator.stop().await;
    });
}

#[test]
fn confirmed_plan_is_enforced_from_disk_without_an_operator() {
    let Some(network) = Network::new("boot") else { return };
    let node = Node::new(&network);
    enforce_and_stop(&network, &node);
    assert!(!network.control_answers_ping(), "the filter stays attached after the agent exits");
    node.start().end(Signal::SIGKILL);
    assert!(!network.control_answers_ping(), "the filter stays attached after the agent is killed");

    // Simulate a reboot by removing the pins, which detaches the program.
    std::fs::remove_dir_all(&node.bpffs).expect("remove the pins");
    network.wait_for_control_ping(true);
    let start_time = Instant::now();
    let _agent = node.start();
    eventually("the program to be attached", || attached(&network));
    let elapsed = start_time.elapsed();
    assert!(!network.control_answers_ping());
    let limit = Duration::from_secs(if cfg!(debug_assertions) { 4 } else { 1 });
    assert!(elapsed <= limit, "enforced after {elapsed:?}");
}

#[test]
fn invalid_plan_is_rejected_and_the_previous_plan_stays_active() {
    let Some(network) = Network::new("bad") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        operator.plan(1, &drops_ping(1, "eth0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);

        operator.raw_plan(2, Bytes::from_static(b"no plan at all"));
        let verdict = operator.verdict(2).await;
        assert_eq!((verdict.stage(), verdict.reason.as_str()), (VerdictStage::Rejected, "InvalidPlan"));
        let mut corrupt = drops_ping(3, "eth0");
        corrupt.filters.tables.entries.truncate(4);
        let hash = operator.plan(3, &corrupt);
        let verdict = operator.verdict(3).await;
        assert_eq!((verdict.stage(), verdict.reason.as_str()), (VerdictStage::Rejected, "InvalidPlan"));
        assert_eq!(verdict.hash, hash.0);
        assert!(!network.control_answers_ping());

        operator.plan(4, &drops_ping(1, "eth0"));
        assert_eq!(operator.verdict(4).await.stage(), VerdictStage::Programmed);
        operator.stop().await;
    });
}

#[test]
fn a_plan_with_an_unknown_section_is_rejected_whole() {
    let Some(network) = Network::new("later") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        let enforced = operator.plan(1, &drops_ping(1, "eth0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);

        // Without its section, this plan would remove the filter.
        let body = sluice_plan::NodePlan { schema: sluice_plan::Schema::V3, ..Default::default() }.encode();
        let sections = sluice_plan::encode(&vec![("future", 1_u32, vec![1_u8])]);
        operator.raw_plan(2, [body, sections].concat().into());
        let verdict = operator.verdict(2).await;
        assert_eq!((verdict.stage(), verdict.reason.as_str()), (VerdictStage::Rejected, "UnknownSection"));
        assert!(verdict.detail.contains("upgrade the agent"), "{}", verdict.detail);
        assert!(!network.control_answers_ping());

        operator.plan(3, &drops_ping(1, "eth0"));
        let verdict = operator.verdict(3).await;
        assert_eq!((verdict.stage(), &verdict.hash[..]), (VerdictStage::Programmed, &enforced.0[..]));
        operator.stop().await;
    });
}

#[test]
fn backend_health_is_reported_and_controls_the_route() {
    let Some(network) = Network::new("health") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let _agent = node.start();
        let backend = network.listen_in_edge(8080);
        operator.plan(1, &plans::balances("wan", "10.94.0.2", true));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        let health = operator.wait_for(health).await;
        assert_eq!(
            (health.policy_uid.as_str(), health.address.as_str(), health.healthy),
            ("uid-web", "10.94.0.2", true)
        );
        let is_routed = || network.get(9500, "/metrics").contains(r#"via="route"} 1"#);
        eventually("the route to be advertised", is_routed);
        drop(backend);
        let health = operator.wait_for(self::health).await;
        assert!(!health.healthy && health.detail.contains("refused"), "{}", health.detail);
        eventually("the route to be withdrawn", || !is_routed());
        operator.stop().await;
    });
}

#[test]
fn detach_removes_programs_and_pins_and_prints_the_result() {
    let Some(network) = Network::new("detach") else { return };
    let node = Node::new(&network);
    enforce_and_stop(&network, &node);
    assert!(node.detach().starts_with("detached from eth0 (index "));
    assert!(network.control_answers_ping());
    assert!(!node.bpffs.exists());
    assert!(node.detach().starts_with("nothing is attached"));
}

#[test]
fn agent_without_a_plan_removes_its_pins_on_exit() {
    let Some(network) = Network::new("never") else { return };
    let node = Node::new(&network);
    std::fs::write(node.dir.path().join("ca.crt"), "").expect("write the file");
    let agent = node.start();
    eventually("the maps to be pinned", || node.bpffs.join("stats").exists());
    agent.end(Signal::SIGTERM);
    assert!(!node.bpffs.exists(), "{}", node.log());
}

#[test]
fn drop_all_plan_does_not_disconnect_the_agent() {
    let Some(network) = Network::new("lock") else { return };
    let node = Node::new(&network);
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        operator.plan(1, &plans::drops_all("eth0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        assert!(!network.control_answers_ping());
        // A restarted agent can also open a new connection. Its failsafe takes the operator's address from the store.
        agent.end(Signal::SIGKILL);
        let _agent = node.start();
        let second_hello = operator.wait_for(hello).await;
        assert_eq!(second_hello.last_epoch.map(|epoch| epoch.index), Some(1));
        operator.plan(2, &NodePlan::default());
        assert_eq!(operator.verdict(2).await.stage(), VerdictStage::Programmed);
        assert!(network.control_answers_ping());
        operator.stop().await;
    });
}

/// Applies a plan that drops pings on eth0, then stops the operator and the agent.
fn enforce_and_stop(network: &Network, node: &Node<'_>) {
    network.in_hub(async {
        let mut operator = Operator::start(node.dir.path()).await;
        let agent = node.start();
        operator.plan(1, &drops_ping(1, "eth0"));
        assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
        operator.stop().await;
        let start_time = Instant::now();
        assert!(agent.end(Signal::SIGTERM).success(), "{}", node.log());
        assert!(
            start_time.elapsed() < Duration::from_secs(2),
            "the agent took {:?} to exit",
            start_time.elapsed()
        );
    });
}

fn hello(kind: AgentEventKind) -> Option<sluice_proto::v1::Hello> {
    if let AgentEventKind::Connected(hello) = kind { Some(*hello) } else { None }
}

/// Returns the plan's hash if the plan and all of its policies are programmed.
fn fully_programmed(kind: AgentEventKind) -> Option<Hash> {
    let AgentEventKind::Verdicts(verdicts) = kind else { return None };
    let plan = verdicts.resources.first()?;
    let all_programmed = plan.policies.iter().all(|policy| policy.stage() == VerdictStage::Programmed);
    (all_programmed && plan.stage() == VerdictStage::Programmed).then(|| Hash::from_slice(&plan.hash))?
}

/// Returns the result of the health check. The result of the tunnel exchange may arrive before or after it.
fn health(kind: AgentEventKind) -> Option<BackendHealth> {
    let AgentEventKind::Report(report) = kind else { return None };
    report.backends.into_iter().find(|backend| !backend.policy_uid.ends_with(sluice_proto::EXCHANGE))
}

/// Returns a rejected policy of a programmed plan.
fn rejected_policy(kind: AgentEventKind) -> Option<PolicyVerdict> {
    let AgentEventKind::Verdicts(verdicts) = kind else { return None };
    let plan = verdicts.resources.into_iter().find(|plan| plan.stage() == VerdictStage::Programmed)?;
    plan.policies.into_iter().find(|policy| policy.stage() == VerdictStage::Rejected)
}

fn attached(network: &Network) -> bool {
    network.xdp_on("eth0").is_some()
}

mod slow {
    use super::*;

    #[test]
    fn agent_reconnects_quickly_when_its_link_returns() {
        let Some(network) = Network::new("away") else { return };
        let node = Node::new(&network);
        network.in_hub(async {
            let mut operator = Operator::start(node.dir.path()).await;
            let _agent = node.start();
            operator.plan(1, &drops_ping(1, "eth0"));
            assert_eq!(operator.verdict(1).await.stage(), VerdictStage::Programmed);
            network.unplug("eth0");
            operator.wait_for(|kind| matches!(kind, AgentEventKind::Disconnected).then_some(())).await;
            eventually("a retry delay that exceeds the reconnect limit below", || {
                let log = node.log();
                let last =
                    log.lines().rev().find_map(|line| line.split_once("\"retry_ms\":")).map(|(_, rest)| rest);
                let digits = last.and_then(|rest| rest.split(|c: char| !c.is_ascii_digit()).next());
                digits.and_then(|digits| digits.parse::<u64>().ok()).is_some_and(|wait| wait >= 5000)
            });
            network.plug("eth0", CONTROL);
            let start_time = Instant::now();
            operator.wait_for(hello).await;
            let elapsed = start_time.elapsed();
            assert!(elapsed < Duration::from_secs(3), "{elapsed:?}");
            operator.stop().await;
        });
    }
}
