//! Tests the action Shape with iperf3 through a real agent.
//!
//! Needs root.

mod qdisc;

use std::thread;
use std::time::Duration;

use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::netns::Netns;
use sluice_testkit::process::{Process, eventually};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The rate counts frames of 1,514 bytes, and iperf3 counts their 1,448 bytes of TCP payload.
const PAYLOAD_SHARE: f64 = 1448.0 / 1514.0;

const BY_PREFIX: u8 = 11;
const BY_MAC: u8 = 12;
const UNSHAPED: u8 = 13;

fn policy(prefix_rate: &str, mac_rate: &str) -> String {
    format!(
        "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {{name: shaped}}
spec:
  interfaces: {{names: [eth0]}}
  attach: {{hook: TcEgress}}
  rules:
  - name: by-prefix
    action: Shape
    shape: {{rate: {prefix_rate}}}
    match: {{destinations: {{cidrs: [10.80.1.{BY_PREFIX}/32]}}}}
  - name: by-mac
    action: Shape
    shape: {{rate: {mac_rate}}}
    match: {{destinationMacs: ['02:00:00:00:00:{BY_MAC}']}}
"
    )
}

fn fleet(prefix: &str) -> (Fleet, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    (Fleet::build(Options::unique(prefix, 1, directory.path())).unwrap(), directory)
}

/// Adds a host with its own MAC address and an iperf3 server to the edge's link.
fn add_host(fleet: &Fleet, number: u8) -> (Process, Netns) {
    let host = Netns::create(&format!("{}-host-{number}", fleet.options.prefix)).unwrap();
    let mac = format!("02:00:00:00:00:{number}");
    let link = ["link", "add", "link", "to-edge-1", "name", "eth0", "address", &mac, "netns", host.name()];
    fleet.hub.ip(&[&link[..], &["type", "macvlan"]].concat()).unwrap();
    host.ip(&["addr", "add", &format!("10.80.1.{number}/24"), "dev", "eth0"]).unwrap();
    host.ip(&["link", "set", "eth0", "up"]).unwrap();
    let mut command = host.command("iperf3");
    command.args(["--server", "--forceflush"]);
    let server = Process::start(&format!("iperf3-{number}"), &fleet.options.directory, command).unwrap();
    eventually(TIMEOUT, || Ok(server.log().contains("listening").then_some(()))).unwrap();
    (server, host)
}

/// Returns the Mbit/s of TCP payload that the host receives.
///
/// The measurement covers the whole transfer, because one GSO packet can take half a second at 1 Mbit/s.
fn iperf3(edge: &Netns, host: u8, arguments: &[&str]) -> f64 {
    let mut command = edge.command("iperf3");
    command.args(["--client", &format!("10.80.1.{host}"), "--json", "--time", "4"]);
    let report: serde_json::Value = serde_json::from_str(&output(command.args(arguments)).unwrap()).unwrap();
    report["end"]["sum_received"]["bits_per_second"].as_f64().unwrap_or_else(|| panic!("{report}")) / 1e6
}

/// Sends to the three hosts at once. The unshaped host gets 300 Mbit/s, which leaves CPU time for the others.
fn assert_rates(edge: &Netns, prefix_mbit: f64, mac_mbit: f64) {
    let cases = [
        (BY_PREFIX, prefix_mbit * PAYLOAD_SHARE, &[][..]),
        (BY_MAC, mac_mbit * PAYLOAD_SHARE, &[]),
        (UNSHAPED, 300.0, &["--bitrate", "300M"]),
    ];
    let measured = thread::scope(|scope| {
        let clients = cases.map(|(host, _, arguments)| scope.spawn(move || iperf3(edge, host, arguments)));
        clients.map(|client| client.join().unwrap())
    });
    println!("limits of {prefix_mbit} and {mac_mbit} Mbit/s and none: {measured:.3?}");
    for ((host, expected, _), measured) in cases.into_iter().zip(measured) {
        assert!(
            (measured / expected - 1.0).abs() < 0.05,
            "host {host}: {measured} Mbit/s instead of {expected}"
        );
    }
}

fn tc(fleet: &Fleet, line: &str) -> String {
    output(fleet.edges[0].netns.command("tc").args(line.split(' '))).unwrap()
}

fn wait_for_qdisc(fleet: &Fleet, wanted: &str) {
    let shown = || tc(fleet, "qdisc show dev eth0");
    let found = eventually(TIMEOUT, || Ok(shown().contains(wanted).then_some(())));
    assert!(found.is_ok(), "no {wanted} in {}{}", shown(), fleet.log_tails());
}

mod slow {
    use super::*;

    #[test]
    fn shaping_waits_for_another_owners_qdisc_and_deletion_restores_the_default() {
        let (mut fleet, _directory) = fleet("shq");
        tc(&fleet, "qdisc add dev eth0 root handle 7: tbf rate 1Gbit burst 1m limit 1m");
        let foreign = tc(&fleet, "qdisc show dev eth0");
        fleet.write_policy("shaped.yaml", &policy("20Mbit", "100Mbit")).unwrap();
        fleet.start().unwrap();

        let rejected = || Ok(fleet.statuses()?.into_iter().find(|status| status.rejected == 1));
        let status =
            eventually(TIMEOUT, rejected).unwrap_or_else(|_| panic!("not rejected{}", fleet.log_tails()));
        let failing = &status.failing[0];
        assert_eq!(failing.reason, "ShapingRefused");
        assert!(failing.message.contains("tbf 7: belongs to another owner"), "{}", failing.message);
        assert_eq!(tc(&fleet, "qdisc show dev eth0"), foreign);

        tc(&fleet, "qdisc del dev eth0 root");
        fleet.wait_ready("shaped", 1, "", TIMEOUT).unwrap();
        wait_for_qdisc(&fleet, "htb 51ce: root");

        // The qdisc outlives the agent, and the next agent removes it.
        fleet.edges[0].agent.take().unwrap().stop(TIMEOUT).unwrap();
        wait_for_qdisc(&fleet, "htb 51ce: root");
        std::fs::remove_file(fleet.policies().join("shaped.yaml")).unwrap();
        fleet.start_agent(0).unwrap();
        wait_for_qdisc(&fleet, "noqueue 0: root");
    }

    mod alone {
        use super::*;

        #[test]
        fn iperf3_reaches_the_rate_by_prefix_and_by_mac_while_another_host_is_unaffected() {
            let (mut fleet, _directory) = fleet("shr");
            let _hosts = [BY_PREFIX, BY_MAC, UNSHAPED].map(|number| add_host(&fleet, number));
            fleet.write_policy("shaped.yaml", &policy("20Mbit", "100Mbit")).unwrap();
            fleet.start().unwrap();
            let first = fleet.wait_ready("shaped", 1, "", TIMEOUT).unwrap();
            assert_rates(&fleet.edges[0].netns, 20.0, 100.0);

            fleet.write_policy("shaped.yaml", &policy("1Gbit", "1Mbit")).unwrap();
            fleet.wait_ready("shaped", 1, &first.hash, TIMEOUT).unwrap();
            assert_rates(&fleet.edges[0].netns, 1000.0, 1.0);
        }
    }
}
