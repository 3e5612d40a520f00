//! Tests `kubectl sluice capture` on real packets, and reads its output with tcpdump and Wireshark.

mod permissions;
mod programs;
mod replicas;

use std::path::Path;

use serde_json::Value;
use sluice_e2e::harness::fleet::{Fleet, Options, labelled};
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_e2e::packets::simple;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;
use sluice_testkit::process::{Process, eventually, program, run};

use super::fleet::{Cli, PATIENCE, send};
use super::run::{CliOutput, cli};
use super::wireshark;

const RUNBOOK: &str = include_str!("../../../docs/operations/under-attack.md");
const EDGE: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: edge}
spec:
  nodeSelector: {matchLabels: {role: edge}}
  interfaces: {names: [eth0]}
  rules:
  - {name: flood, action: Drop, match: {protocols: [UDP], destinationPorts: [\"5353\"]}}
";
const POOLS: &str = "addressPools: [{name: public, prefixes: [203.0.113.0/24]}]\n";
/// The backend is the hub's end of the first edge's veth pair.
const WEB: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata: {namespace: default, name: web}
spec:
  nodeSelector: {matchLabels: {role: edge}}
  interfaces: {names: [eth0]}
  addresses: [203.0.113.10]
  ports: [{name: dns, protocol: UDP, port: 53}]
  backends: {static: [{address: 10.80.1.1}]}
";

#[test]
fn mistakes_are_reported_without_an_operator() {
    let capture = |arguments: &[&str]| CliOutput::of(cli().arg("capture").args(arguments));
    capture(&["udp", "prot", "53"]).fails(1, &["invalid expression \"udp prot 53\": column"]);
    capture(&["--rate", "0"]).fails(2, &["--rate", "1..=100000"]);
    capture(&["-w", "file", "-o", "json"]).fails(2, &["cannot be used with"]);
}

#[test]
fn packets_of_several_nodes_are_captured_with_their_verdicts() {
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique("slcp", 3, directory.path())).unwrap();
    fleet.accept_xdp_frames().unwrap();
    fleet.edges[2].arguments = labelled("role=spare");
    for (file, text) in [("fleet.yaml", POOLS), ("edge.yaml", EDGE), ("web.yaml", WEB)] {
        fleet.write_policy(file, text).unwrap();
    }
    fleet.start().unwrap();
    fleet.wait_ready("edge", 2, "", PATIENCE).unwrap();
    fleet.wait_ready("web", 2, "", PATIENCE).unwrap();
    let connected = |node: &Value| node["connected"] == true;
    Cli(&fleet).until("nodes -o json", |answer| {
        answer["nodes"]
            .as_array()
            .is_some_and(|nodes| nodes.iter().filter(|node| connected(node)).count() == 3)
    });

    let mut scenarios = Scenarios::from_env();
    scenarios.run("file", || a_file_has_node_verdict_rule_and_backend(&fleet, directory.path()));
    scenarios.run("runbook", || the_runbooks_command_sees_packets_for_a_vip(&fleet, directory.path()));
    scenarios.run("standard-output", || standard_output_feeds_tcpdump(&fleet, directory.path()));
    scenarios.run("rate", || the_rate_holds_and_the_capture_ends_with_its_client(&fleet));

    let cli = Cli(&fleet);
    cli.run("capture --node edge-9").fails(1, &["there is no node edge-9"]);
    cli.run("capture --policy egde").fails(1, &["no policy is named \"egde\""]);
    cli.run("capture --policy web --rule flood").fails(1, &["web has no rule named \"flood\""]);
    let empty = directory.path().join("empty.pcapng").display().to_string();
    cli.run(&format!("capture --node edge-3 --rule 203.0.113.10:53/UDP --for 500ms -w {empty}"))
        .fails(1, &["no node has captured"]);
    assert_eq!(run("tcpdump", &["-nr", &empty]).unwrap(), "");
}

/// Starts a capture, and waits until it has printed each of the messages.
fn start(fleet: &Fleet, name: &str, arguments: &str, messages: &[&str]) -> Process {
    let mut command = Cli(fleet).command(&format!("capture {arguments} --data"));
    command.arg(fleet.data());
    let capture = Process::start(name, &fleet.options.directory, command).unwrap();
    messages.iter().for_each(|message| wait_for(fleet, &capture, message));
    capture
}

fn wait_for(fleet: &Fleet, capture: &Process, text: &str) {
    let printed = eventually(PATIENCE, || Ok(capture.log().contains(text).then_some(())));
    printed.unwrap_or_else(|error| panic!("{text}: {error}: {}{}", capture.log(), fleet.log_tails()));
}

fn finish(mut capture: Process) -> String {
    assert!(capture.wait(PATIENCE).unwrap().success(), "{}", capture.log());
    capture.log()
}

fn send_to_vip(fleet: &Fleet) {
    let to = mac(&fleet.edges[0].netns, "eth0").unwrap();
    let frame = simple::udp([2, 0, 0, 0, 0, 9], to, [198, 51, 100, 7], [203, 0, 113, 10], 4000, 53);
    let sender = Sender::start(&fleet.hub, "to-edge-1", 1000, 1, move |_, buffer| {
        buffer[..frame.len()].copy_from_slice(&frame);
        frame.len()
    });
    sender.finish().unwrap();
}

fn the_runbooks_command_sees_packets_for_a_vip(fleet: &Fleet, directory: &Path) {
    let line = RUNBOOK.lines().find_map(|line| line.strip_prefix("kubectl sluice capture ")).unwrap();
    // The first packet ends the capture, however slow the machine is.
    let line = line
        .replace("--for 10s", "-c 1")
        .replace("flood.pcapng", &directory.join("flood.pcapng").display().to_string());
    let capture = start(fleet, "runbook", &line, &["edge-1: capturing on eth0"]);
    send_to_vip(fleet);
    assert!(finish(capture).contains("1 packet"));
}

fn a_file_has_node_verdict_rule_and_backend(fleet: &Fleet, directory: &Path) {
    let file = directory.join("fleet.pcapng");
    let started =
        ["edge-1: capturing on eth0", "edge-2: capturing on eth0", "edge-3: no Sluice program is attached"];
    let capture = start(fleet, "file", &format!("-c 4 -w {} udp and not port 9", file.display()), &started);
    send(fleet, 0, 9, 20);
    send(fleet, 0, 5353, 1);
    send(fleet, 1, 5353, 1);
    send(fleet, 1, 5354, 1);
    send_to_vip(fleet);
    assert!(finish(capture).contains("4 packets captured, 0 lost, 0 over the rate"));

    let shown = wireshark::packets(&file, "").into_iter();
    let mut shown: Vec<String> = shown
        .map(|packet| {
            format!("{} {} {} {}", packet.interface, packet.action, packet.captured, packet.comment)
        })
        .collect();
    shown.sort();
    let expected = [
        "edge-1:eth0 1 60 Drop: rule flood of edge",
        "edge-1:eth0 3 60 Tx: load balancer default/web (to 10.80.1.1)",
        "edge-2:eth0 1 60 Drop: rule flood of edge",
        "edge-2:eth0 2 60 Pass: no rule matched",
    ];
    assert_eq!(shown, expected);
    let read = run("tcpdump", &["-nr", &file.display().to_string(), "dst host 203.0.113.10"]).unwrap();
    assert!(read.contains("IP 198.51.100.7.4000 > 203.0.113.10.53"), "it is not encapsulated yet: {read}");
}

fn standard_output_feeds_tcpdump(fleet: &Fleet, directory: &Path) {
    let mut command = fleet.hub.command("sh");
    let line = "\"$0\" capture --data \"$1\" --node edge-2 --policy edge -s 42 -c 3 -w - | tcpdump -nr -";
    command.args(["-c", line]).arg(program("kubectl-sluice").unwrap()).arg(fleet.data());
    let pipeline = Process::start("pipe", directory, command).unwrap();
    wait_for(fleet, &pipeline, "edge-2: capturing on eth0");
    send(fleet, 0, 5353, 5);
    send(fleet, 1, 5354, 5);
    send(fleet, 1, 5353, 5);
    let log = finish(pipeline);
    let packets: Vec<&str> = log.lines().filter(|line| line.contains(" IP ")).collect();
    assert_eq!(packets.len(), 3, "{log}");
    assert!(packets.iter().all(|line| line.contains("10.80.2.1.4000 > 10.80.2.2.5353")), "{log}");
}

fn the_rate_holds_and_the_capture_ends_with_its_client(fleet: &Fleet) {
    let mut first = start(fleet, "first", "--node edge-1 --rule flood port 5353", &["capturing on"]);
    let busy = ["edge-1: another capture is running"];
    let second = start(fleet, "second", "--node edge-1 --rate 10 --verdict drop -o json", &busy);
    send(fleet, 0, 5353, 1);
    let line =
        " edge-1 eth0 IP 10.80.1.1.4000 > 10.80.1.2.5353: UDP, length 60 -- Drop: rule flood of edge\n";
    wait_for(fleet, &first, line);
    first.kill().unwrap();
    wait_for(fleet, &second, "edge-1: capturing on eth0");

    // The capture also sees the packets of a rule that is added while it runs.
    let hash = fleet.wait_ready("edge", 2, "", PATIENCE).unwrap().hash;
    let late = "  - {name: late, action: Drop, match: {protocols: [UDP], destinationPorts: [\"5355\"]}}\n";
    fleet.write_policy("edge.yaml", &format!("{EDGE}{late}")).unwrap();
    fleet.wait_ready("edge", 2, &hash, PATIENCE).unwrap();
    send(fleet, 0, 5353, 300);
    let seen = eventually(PATIENCE, || {
        send(fleet, 0, 5355, 1);
        Ok(second.log().contains("\"late\"").then_some(()))
    });
    seen.unwrap();
    second.signal(nix::sys::signal::Signal::SIGINT).unwrap();
    let log = finish(second);
    let packets: Vec<Value> = log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let fields = ["node", "interface", "hook", "verdict", "kind", "policy", "rule"];
    let found = fields.map(|field| packets[0][field].as_str().unwrap());
    assert_eq!(found, ["edge-1", "eth0", "Xdp", "Drop", "XdpFilter", "edge", "flood"]);
    let summary = format!("edge-1: {} captured, 0 lost, ", packets.len());
    let suppressed =
        log.split_once(&summary).and_then(|(_, rest)| rest.split(' ').next()?.parse::<usize>().ok());
    assert!(packets.len() < 100 && packets.len() + suppressed.unwrap() > 300, "{log}");

    let ended = || {
        Ok(fleet.edges[0]
            .agent
            .as_ref()
            .unwrap()
            .log()
            .rsplit("starting a capture")
            .next()
            .filter(|rest| rest.contains("the capture has ended"))
            .map(drop))
    };
    eventually(PATIENCE, ended).unwrap();
}
