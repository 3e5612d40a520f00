//! Tests `kubectl sluice block`, `unblock`, `blocked` and `why ADDRESS` against a node that receives real packets.

mod bulk;
mod fail2ban;
mod interfaces;
mod outage;
mod rate_bans;

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;
use std::time::Duration;

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::process::eventually;
use tempfile::TempDir;

use super::fleet::{Cli, PATIENCE};
use super::run::CliOutput;

const NODE: &str = "10.80.1.2";
/// A host behind the hub.
const CLIENT: &str = "198.51.100.7";
const SSH: u16 = 22;
const WEB: u16 = 80;

/// One node without any policy. It listens on the ports `SSH` and `WEB`.
struct Scene {
    fleet: Fleet,
    directory: TempDir,
    listeners: [TcpListener; 2],
}

impl Scene {
    fn start(prefix: &str) -> Scene {
        let directory = tempfile::tempdir().unwrap();
        let mut fleet = Fleet::build(Options::unique(prefix, 1, directory.path())).unwrap();
        fleet.hub.ip(&["address", "add", CLIENT, "dev", "lo"]).unwrap();
        fleet.start().unwrap();
        Cli(&fleet).until("nodes -o json", |found| found["nodes"][0]["nics"][0].is_object());
        // Without `src`, the hub would connect from its address on the link.
        fleet.hub.ip(&["route", "add", NODE, "dev", "to-edge-1", "src", CLIENT]).unwrap();
        let listen = || [SSH, WEB].map(|port| TcpListener::bind((NODE, port)).unwrap());
        let listeners = fleet.edges[0].netns.spawn(listen).join().unwrap();
        listeners.iter().for_each(|listener| listener.set_nonblocking(true).unwrap());
        Scene { fleet, directory, listeners }
    }

    fn run(&self, line: &str) -> CliOutput {
        Cli(&self.fleet).run(line)
    }

    fn connects(&self, port: u16) -> bool {
        // A full accept queue would look like a block.
        for listener in &self.listeners {
            while listener.accept().is_ok() {}
        }
        let node = SocketAddr::new(NODE.parse().unwrap(), port);
        let connect = move || TcpStream::connect_timeout(&node, Duration::from_millis(500)).is_ok();
        self.fleet.hub.spawn(connect).join().unwrap()
    }

    fn wait_until(&self, port: u16, connects: bool) {
        // After an outage of the operator, the agent waits up to 30 s before it reconnects.
        let patience = PATIENCE + Duration::from_secs(30);
        let waited = eventually(patience, || Ok((self.connects(port) == connects).then_some(())));
        waited.unwrap_or_else(|error| panic!("port {port}, {connects}: {error}{}", self.fleet.log_tails()));
    }

    fn blocked(&self) -> Vec<serde_json::Value> {
        self.run("blocked -o json").json()["blocked"].as_array().unwrap().clone()
    }
}

#[test]
fn an_address_is_blocked_explained_and_unblocked() {
    let scene = Scene::start("slbl");
    assert!(scene.connects(WEB));
    scene
        .run(&format!("block {CLIENT} 10.80.0.0/16"))
        .fails(1, &["the address 10.80.1.2 of node edge-1", "--force"]);
    assert_eq!(scene.run("blocked").succeeds(), "No blocked addresses.\n");

    let said = scene.run(&format!("block {CLIENT} --for 1h --reason scans"));
    assert!(said.succeeds().ends_with(" on 1 of 1 nodes: scans\n"));
    assert_eq!((scene.connects(WEB), scene.connects(SSH)), (false, false));
    assert!((3_500..=3_601).contains(&scene.blocked()[0]["secondsLeft"].as_i64().unwrap()));
    assert!(
        scene.run(&format!("unblock {CLIENT} --reason typo")).succeeds().contains("no block with the reason")
    );
    let why = scene.run(&format!("why {CLIENT}")).succeeds();
    for part in ["is blocked\n", "XdpFilter/sluice-blocked, rule blocked: Drop", "/32 (scans), until 2"] {
        assert!(why.contains(part), "{part:?} is not in {why}");
    }

    scene.fleet.write_policy("fleet.yaml", &format!("adminNetworks: [203.0.113.0/24, {CLIENT}]")).unwrap();
    scene.wait_until(SSH, true);
    assert!(scene.run(&format!("why {CLIENT}")).succeeds().contains("the failsafe still passes TCP 22"));
    scene.run("block 203.0.113.9").fails(1, &["203.0.113.0/24 of adminNetworks"]);

    assert_eq!(
        scene.run(&format!("unblock {CLIENT}")).succeeds(),
        format!("{CLIENT}/32 is unblocked on 1 of 1 nodes\n")
    );
    assert_eq!((scene.connects(WEB), scene.connects(SSH)), (true, true));
    assert_eq!(scene.run(&format!("why {CLIENT}")).code, 1);
    assert!(scene.run(&format!("unblock {CLIENT}")).succeeds().contains("was not in the block list"));

    scene.run(&format!("block {CLIENT} --for 1s --force")).succeeds();
    scene.wait_until(WEB, true);
    assert!(scene.blocked().is_empty());
    std::fs::remove_file(scene.fleet.policies().join("sluice-blocked-filter.yaml")).unwrap();
    let is_logged = |line: &str| line.contains("deleted") && line.contains("XdpFilter/sluice-blocked");
    let log = || scene.fleet.operator.as_ref().unwrap().log();
    eventually(PATIENCE, || Ok(log().lines().any(is_logged).then_some(()))).unwrap();
}

#[test]
fn outdated_and_missing_counts_are_not_shown_as_current() {
    let mut scene = Scene::start("slbo");
    scene.run(&format!("block {CLIENT}")).succeeds();
    assert!(!scene.connects(WEB));
    let has_counted = |found: &serde_json::Value, rule: &str| {
        let mut counters = found["nodes"][0]["counters"].as_array().unwrap().iter();
        counters.any(|counter| counter["rule"] == rule && counter["packets"] != 0)
    };
    Cli(&scene.fleet).until("get counters -o json", |found| has_counted(found, "blocked"));
    let file = "sluice-blocked-filter.yaml";
    let filter = std::fs::read_to_string(scene.fleet.policies().join(file)).unwrap();
    scene.fleet.write_policy(file, &filter.replace("name: blocked", "name: renamed")).unwrap();
    Cli(&scene.fleet).until("get counters -o json", |found| !has_counted(found, "blocked"));

    scene.fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();
    Cli(&scene.fleet).until("nodes -o json", |found| found["nodes"][0]["connected"] == false);
    let said = scene.run("drops --for 100ms");
    assert!(
        said.err.ends_with("no dropped packet was sampled, but edge-1 could not be watched\n"),
        "{said:?}"
    );
    assert!(scene.run("get counters").err.contains("edge-1: its agent is not connected"));
}

#[test]
fn a_block_longer_than_the_limit_lasts_as_long_as_the_limit() {
    let scene = Scene::start("slby");
    for time in ["3124202400s", "99y", "99999999999999999999h"] {
        let said = scene.run(&format!("block {CLIENT} --for {time}"));
        assert!(said.code == 0 && said.err.contains("lasts 3650d"), "{said:?}");
        let left = scene.blocked()[0]["secondsLeft"].as_i64().unwrap();
        assert!(left.abs_diff(3650 * 24 * 3600) < 100 && !scene.connects(WEB), "{time}: {left}");
    }
}

mod slow {
    use super::*;

    mod alone {
        use super::*;

        #[test]
        fn two_hundred_callers_at_once_lose_nothing() {
            let scene = Scene::start("slbc");
            let run_all = |lines: Vec<String>| {
                let spawn = |line: &String| {
                    let mut command = Cli(&scene.fleet).command(&format!("{line} --timeout 3m --data"));
                    command
                        .arg(scene.fleet.data())
                        .stdout(Stdio::null())
                        .stderr(Stdio::piped())
                        .spawn()
                        .unwrap()
                };
                for child in lines.iter().map(spawn).collect::<Vec<_>>() {
                    let output = child.wait_with_output().unwrap();
                    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
                }
            };
            run_all((1..=200).map(|host| format!("block 198.51.100.{host}")).collect());
            assert_eq!((scene.blocked().len(), scene.connects(WEB)), (200, false));
            let mixed = |host| [format!("unblock 198.51.100.{host}"), format!("block 192.0.2.{host}")];
            run_all((1..=100).flat_map(mixed).collect());
            assert_eq!((scene.blocked().len(), scene.connects(WEB)), (200, true));
            assert_eq!(scene.fleet.wait_ready("sluice-blocked", 1, "", PATIENCE).unwrap().desired, 1);
        }
    }
}
