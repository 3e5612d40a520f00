//! Tests that API server failures cause no wrong verdict and lose no policy change.
//!
//! The operator reaches the API server through its own fault proxy, and manages one node with a real agent under traffic.

use std::assert_matches;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_e2e::traffic::{Route, Traffic};
use sluice_testkit::process::{Process, eventually, program};
use tempfile::TempDir;

use super::fault_proxy::FaultProxy;
use super::server::{NAMESPACE, Server, ready};
use super::{AUDIENCE, PATIENCE};

const FILTERS: &str = "/apis/sluice.dev/v1alpha1/xdpfilters";
const NODE: &str = "edge-1";
const PER_SECOND: u64 = 20_000;
const PASSED: u16 = 7001;
const DROPPED: u16 = 7002;
/// Datagrams that must pass after each event, so that the tally includes the event's effects.
const PACKETS_PER_STEP: u64 = 2_000;
/// Version N of the filter drops SYNs to this port plus N.
const PORT: u16 = 20_000;
const VERSIONS: u16 = 10;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
/// The longest time that the operator needs to detect a dead watch, according to docs/design/replication.md.
const DEAD_WATCH_TIMEOUT: Duration = Duration::from_secs(35);

/// Open connections are closed, and new ones succeed.
fn watches_are_cut_off(site: &Site) {
    site.wire.cut();
    site.edit(1);
    site.wait_for(1);
}

/// One object changes and another is deleted while the operator is disconnected. Its watch cannot resume afterwards.
fn resource_version_expires(site: &Site) {
    site.server.cluster.apply(&filter("passing", 9)).unwrap();
    site.wait_for_ports(&[1, 9], PATIENCE);
    let list = site.server.kubectl(&["get", "--raw", FILTERS]);
    let known = serde_json::from_str::<Value>(&list).unwrap()["metadata"]["resourceVersion"].clone();
    site.wire.close();
    site.edit(2);
    site.server.kubectl(&["delete", "xdpfilter", "passing"]);
    site.control_plane("stop", &["kube-apiserver"]);
    site.control_plane("start", &["kube-apiserver"]);
    let from = format!("{FILTERS}?watch=1&timeoutSeconds=1&resourceVersion={}", known.as_str().unwrap());
    let answer = site.server.cluster.kubectl(&["get", "--raw", &from]);
    let answer = answer.unwrap_or_else(|error| format!("{error:#}"));
    assert!(answer.contains("too old resource version"), "the resource version has not expired: {answer}");
    site.wire.open();
    site.wait_for(2);
}

/// The outage lasts `SLUICE_API_AWAY` seconds (default 20). The operator and the agent restart during it.
fn api_server_is_down(site: &mut Site) {
    let away = std::env::var("SLUICE_API_AWAY").ok();
    let away = Duration::from_secs(away.map_or(20, |seconds| seconds.parse().expect("a number of seconds")));
    let begun = Instant::now();
    site.control_plane("stop", &["kube-apiserver", "etcd"]);
    site.back_up_etcd();
    site.operator.kill().unwrap();
    site.operator = start_operator(&site.server, &site.fleet);
    site.fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();
    site.fleet.start_agent(0).unwrap();
    site.flow();
    std::thread::sleep(away.saturating_sub(begun.elapsed()));
    site.assert_ports(&[2]);
    site.control_plane("start", &["etcd", "kube-apiserver"]);
    site.edit(3);
    site.wait_for(3);
}

/// The restore discards all later writes, and the API server reuses their resource versions.
fn etcd_is_restored_with_older_objects(site: &mut Site) {
    site.edit(4);
    site.wait_for(4);
    site.control_plane("stop", &["kube-apiserver", "etcd"]);
    site.restore_etcd();
    site.control_plane("start", &["etcd", "kube-apiserver"]);
    site.wait_for(2);
    site.edit(5);
    site.wait_for(5);
}

/// The backup has the same specs, but outdated statuses.
fn etcd_is_restored_with_stale_statuses(site: &mut Site) {
    let wait_until_lost = |site: &Site| {
        for (kind, name) in [("xdpfilter", "edge"), ("xdpnode", NODE)] {
            site.server.cluster.wait_for(kind, name, PATIENCE, |one| ready(one)["status"] != "True").unwrap();
        }
    };
    site.control_plane("stop", &["kube-apiserver", "etcd"]);
    site.back_up_etcd();
    site.fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();
    site.control_plane("start", &["etcd", "kube-apiserver"]);
    wait_until_lost(site);
    site.control_plane("stop", &["kube-apiserver", "etcd"]);
    site.restore_etcd();
    site.control_plane("start", &["etcd", "kube-apiserver"]);
    wait_until_lost(site);
    site.fleet.start_agent(0).unwrap();
    site.wait_for(5);
}

/// Suspends etcd for 90% of the time.
fn etcd_is_slow(site: &Site) {
    let etcd = Pid::from_raw(site.etcd());
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let slow = std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(100)).is_err() {
            kill(etcd, Signal::SIGSTOP).unwrap();
            std::thread::sleep(Duration::from_millis(900));
            kill(etcd, Signal::SIGCONT).unwrap();
        }
    });
    for version in 6..=8 {
        site.edit(version);
        site.wait_for(version);
    }
    stop.send(()).unwrap();
    slow.join().unwrap();
}

/// Open connections hang without closing. New ones succeed, as if another host had taken over.
fn api_server_host_is_lost(site: &Site) {
    site.wire.stall();
    site.edit(9);
    let begun = Instant::now();
    site.wait_for_ports(&[9], DEAD_WATCH_TIMEOUT + PATIENCE);
    println!("the API server's host lost → an edit is enforced: {:.1?}", begun.elapsed());
    site.wait_for(9);
}

struct Site {
    server: Server,
    fleet: Fleet,
    wire: FaultProxy,
    operator: Process,
    traffic: Traffic,
    /// Where the backup of etcd's data is stored.
    kept: PathBuf,
    _directory: TempDir,
}

impl Site {
    fn start() -> Site {
        let server = Server::start("slio");
        let directory = TempDir::new().unwrap();
        let mut fleet = Fleet::build(Options::unique("slio", 1, directory.path())).unwrap();
        let state = server.cluster.state();
        let wire = FaultProxy::start(&fleet.hub, state.join("api.sock"));
        let operator = start_operator(&server, &fleet);
        server.cluster.apply(POD).unwrap();
        let token = server.token_of_pod("agent-1", &[AUDIENCE]);
        std::fs::write(directory.path().join(format!("{NODE}.token")), token).unwrap();
        fleet.start_agent(0).unwrap();
        server.cluster.apply(&filter("edge", 0)).unwrap();
        let route = Route {
            from: &fleet.hub,
            to: &fleet.edges[0].netns,
            interface: "to-edge-1",
            address: "10.80.1.2".parse().unwrap(),
            passed: PASSED,
            dropped: DROPPED,
        };
        wait_until_ready(&server, &fleet);
        let traffic = Traffic::start(route, PER_SECOND).unwrap();
        let kept = state.join("etcd-kept");
        let site = Site { server, fleet, wire, operator, traffic, kept, _directory: directory };
        site.flow();
        site.wait_for(0);
        site
    }

    fn edit(&self, version: u16) {
        self.server.cluster.apply(&filter("edge", version)).unwrap();
    }

    /// Waits until the kernel enforces this version, the current generation is Ready, and more traffic has passed.
    fn wait_for(&self, version: u16) {
        self.wait_for_ports(&[version], PATIENCE);
        wait_until_ready(&self.server, &self.fleet);
        self.flow();
    }

    fn wait_for_ports(&self, versions: &[u16], patience: Duration) {
        let waited = eventually(patience, || Ok((self.dropped() == ports(versions)).then_some(())));
        waited.unwrap_or_else(|error| {
            panic!("{versions:?}: {error:#}: {:?}\n{}", self.dropped(), self.operator.log())
        });
    }

    fn assert_ports(&self, versions: &[u16]) {
        assert_eq!(self.dropped(), ports(versions));
    }

    /// Returns the versions' ports on which a SYN times out. All are closed, so an unfiltered SYN gets a reset.
    fn dropped(&self) -> BTreeSet<u16> {
        let is_dropped = |port: &u16| {
            let to = SocketAddr::from(([10, 80, 1, 2], *port));
            let error = TcpStream::connect_timeout(&to, CONNECT_TIMEOUT).expect_err("the port is closed");
            assert_matches!(
                error.kind(),
                ErrorKind::ConnectionRefused | ErrorKind::TimedOut,
                "{to}: {error}"
            );
            error.kind() == ErrorKind::TimedOut
        };
        self.fleet.hub.spawn(move || (PORT..PORT + VERSIONS).filter(is_dropped).collect()).join().unwrap()
    }

    fn flow(&self) {
        self.traffic.flow(PACKETS_PER_STEP, PATIENCE).unwrap();
    }

    fn control_plane(&self, action: &str, components: &[&str]) {
        self.server.cluster.script("control-plane.sh", &[&[action], components].concat()).unwrap();
    }

    fn back_up_etcd(&self) {
        copy(&self.server.cluster.state().join("etcd"), &self.kept);
    }

    fn restore_etcd(&self) {
        let store = self.server.cluster.state().join("etcd");
        std::fs::remove_dir_all(&store).unwrap();
        std::fs::rename(&self.kept, &store).unwrap();
    }

    fn etcd(&self) -> i32 {
        let netns = self.server.cluster.netns("cp");
        let pids = sluice_testkit::netns::ip(&["netns", "pids", netns.name()]).unwrap();
        let is_etcd = |pid: &&str| {
            let program = std::fs::read_link(format!("/proc/{pid}/exe"));
            program.is_ok_and(|program| program.ends_with("etcd"))
        };
        pids.split_whitespace().find(is_etcd).expect("etcd runs").parse().unwrap()
    }

    fn finish(self) {
        let tally = self.traffic.stop().unwrap();
        println!("{tally:?}");
        assert!(tally.overflowed <= tally.sent / 1000, "{tally:?}");
        assert_eq!(tally.wrong(), 0, "{tally:?}");
    }
}

/// Starts the operator in the hub, where it reaches the API server through the proxy.
pub fn start_operator(server: &Server, fleet: &Fleet) -> Process {
    let directory = &fleet.options.directory;
    let kubeconfig = directory.join("behind-the-wire.kubeconfig");
    if !kubeconfig.exists() {
        let token = server.token("sluice-operator", &[]);
        let made = server.cluster.kubeconfig_of("operator", &token, directory).unwrap();
        std::fs::rename(made, &kubeconfig).unwrap();
        let of = format!("--kubeconfig={}", kubeconfig.display());
        server.kubectl(&[
            &of,
            "config",
            "set-cluster",
            "c",
            &format!("--server=https://{}", FaultProxy::ADDRESS),
        ]);
    }
    let mut command: Command = fleet.hub.command(program("sluice-operator").unwrap());
    command.env("KUBECONFIG", &kubeconfig);
    command.args(["--source", "kubernetes", "--namespace", NAMESPACE, "--data"]).arg(fleet.data());
    command.args(["--listen", "0.0.0.0:9443", "--metrics", "127.0.0.1:9090"]);
    let operator = Process::start("operator", directory, command).unwrap();
    let ca = fleet.data().join("pki/ca.crt");
    eventually(PATIENCE, || Ok(ca.exists().then_some(())))
        .unwrap_or_else(|error| panic!("no operator: {error:#}\n{}", operator.log()));
    operator
}

fn wait_until_ready(server: &Server, fleet: &Fleet) {
    let is_ready = |object: &Value| {
        let condition = ready(object);
        condition["status"] == "True" && condition["observedGeneration"] == object["metadata"]["generation"]
    };
    let waited = server.cluster.wait_for("xdpfilter", "edge", PATIENCE, is_ready);
    waited.unwrap_or_else(|error| panic!("{error:#}\n{}", fleet.log_tails()));
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    let copied = Command::new("cp").args(["--archive", "--no-target-directory"]).arg(from).arg(to).status();
    assert!(copied.unwrap().success());
}

fn ports(versions: &[u16]) -> BTreeSet<u16> {
    versions.iter().map(|version| PORT + version).collect()
}

fn filter(name: &str, version: u16) -> String {
    let port = PORT + version;
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: {name}}}\nspec:\n  \
         interfaces: {{names: [eth0]}}\n  rules:\n  - name: flood\n    action: Drop\n    \
         match: {{protocols: [UDP], destinationPorts: [\"{DROPPED}\"]}}\n  - name: probe\n    action: Drop\n    \
         match: {{protocols: [TCP], destinationPorts: [\"{port}\"]}}\n"
    )
}

pub const POD: &str = "
apiVersion: v1
kind: Node
metadata: {name: edge-1}
---
apiVersion: v1
kind: Pod
metadata: {name: agent-1, namespace: sluice-system}
spec: {serviceAccountName: sluice-agent, nodeName: edge-1, containers: [{name: agent, image: none}]}
";

mod slow {
    use super::*;

    #[test]
    fn api_server_failures_lose_no_packets_or_edits() {
        let mut site = Site::start();
        let mut scenarios = Scenarios::from_env();
        scenarios.run("cut-watches", || watches_are_cut_off(&site));
        scenarios.run("expired-version", || resource_version_expires(&site));
        scenarios.run("api-server-down", || api_server_is_down(&mut site));
        scenarios.run("older-objects", || etcd_is_restored_with_older_objects(&mut site));
        scenarios.run("stale-statuses", || etcd_is_restored_with_stale_statuses(&mut site));
        scenarios.run("slow-etcd", || etcd_is_slow(&site));
        scenarios.run("lost-host", || api_server_host_is_lost(&site));
        site.finish();
    }
}
