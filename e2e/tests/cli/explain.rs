//! Tests `kubectl sluice explain`, which shows the kernel's verdict for a packet and the reason for it.

use std::path::Path;

use serde_json::Value;
use sluice_e2e::packets::corpus;
use sluice_e2e::packets::place::NODE4;

use super::captures::Format;
use super::run::{CliOutput, cli};
use super::simulate::Bench;

fn explain(bench: &Bench, flags: &[&str]) -> CliOutput {
    let mut command = cli();
    command.args(["explain", "-f"]).arg(bench.policies()).args(["--node-address", &NODE4.to_string()]);
    CliOutput::of(command.args(flags))
}

fn of_capture(bench: &Bench, capture: &Path, flags: &[&str]) -> CliOutput {
    explain(bench, &[&["--pcap", capture.to_str().unwrap(), "-o", "json"], flags].concat())
}

#[test]
fn the_explained_verdict_matches_the_kernel() {
    let bench = Bench::new();
    let frames: Vec<Vec<u8>> = corpus().into_iter().map(|named| named.frame).collect();
    let capture = bench.capture(&Format::default().pcap(&frames));
    let kernel = bench.simulate(&capture, &["-o", "json"]).succeeds();
    let explained = of_capture(&bench, &capture, &[]).succeeds();
    assert_eq!(kernel.lines().count(), frames.len());
    assert_eq!(explained.lines().count(), frames.len());
    for (kernel, explained) in kernel.lines().zip(explained.lines()) {
        let mut explained: Value = serde_json::from_str(explained).unwrap();
        let considered = explained.as_object_mut().unwrap().remove("considered").unwrap();
        explained.as_object_mut().unwrap().remove("failsafe");
        explained.as_object_mut().unwrap().remove("loadBalancer");
        let kernel: Value = serde_json::from_str(kernel).unwrap();
        assert_eq!(explained, kernel, "{considered}");
        assert_trace_supports_verdict(&kernel, considered.as_array().unwrap());
    }
}

fn assert_trace_supports_verdict(kernel: &Value, considered: &[Value]) {
    for rule in considered {
        let fits = rule["fields"].as_array().unwrap().iter().all(|field| field["fits"] == true);
        assert_eq!(rule["matches"], fits, "{rule}");
    }
    if kernel["stage"] == "Failsafe" {
        let drops =
            |rule: &Value| rule["matches"] == true && rule["action"] == "Drop" && rule["mode"] == "Enforce";
        assert!(!considered.iter().any(drops), "{kernel}: {considered:?}");
    }
    if kernel["stage"] == "Filter" && kernel["mode"] == "Enforce" {
        let last = considered.last().unwrap();
        assert_eq!(
            (&last["policy"], &last["rule"], &last["matches"]),
            (&kernel["policy"], &kernel["rule"], &true.into())
        );
    }
}

#[test]
fn a_comment_is_shown_with_its_control_characters_escaped() {
    let rules = r#"[{name: a, action: Drop, comment: "<b> & Büro\n\e[2J"}]"#;
    let head = "apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: edge}";
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    std::fs::write(&file, format!("{{{head}, spec: {{interfaces: {{names: [eth0]}}, rules: {rules}}}}}"))
        .unwrap();
    let explain = |flags: &[&str]| {
        CliOutput::of(cli().args(["explain", "ip / tcp dport=80", "-f"]).arg(file.path()).args(flags))
    };
    let text = explain(&[]).succeeds();
    assert!(text.contains("edge: a matches: Drop\n  # <b> & Büro\\n\\u{1b}[2J\n"), "{text}");
    assert_eq!(explain(&["-o", "json"]).json()["considered"][0]["comment"], "<b> & Büro\n\u{1b}[2J");
}

#[test]
fn a_described_packet_is_explained_in_text_and_json() {
    let bench = Bench::new();
    let words = explain(&bench, &["ip src=100.64.0.1 dst=198.51.100.77 / tcp sport=4000 dport=443 flags=S"])
        .succeeds();
    assert_eq!(
        words,
        "100.64.0.1 -> 198.51.100.77, TCP 4000 -> 443, SYN

probe: telnet does not match
  yes  protocols: TCP; wanted: TCP
  no   destinationPorts: 443; wanted: 23

edge: bad-nets does not match
  no   sources: 100.64.0.1; wanted: 198.51.100.0/24

edge: vip does not match
  no   destinations: 198.51.100.77; wanted: 203.0.113.10/32

edge: web matches: Pass
  yes  protocols: TCP; wanted: TCP
  yes  destinationPorts: 443; wanted: 443

Pass: rule web of edge
"
    );
    let json = explain(&bench, &["-o", "json", "ip6 / frag offset=8 / udp dport=19"]).json();
    let web = &json["considered"][3];
    assert_eq!((&web["rule"], &web["matches"]), (&"web".into(), &false.into()));
    assert_eq!(web["fields"][1]["packet"], "a later fragment carries none");
    assert_eq!(web["fields"][1]["wanted"], serde_json::json!(["443", "laterFragments: MatchL3"]));
    assert_eq!((&json["policy"], &json["stage"]), (&"last".into(), &"Default".into()));

    let kept = explain(&bench, &["arp"]).succeeds();
    assert!(kept.ends_with("Pass: the failsafe passes ARP\n"), "{kept}");
    let hidden = explain(&bench, &["vlan / vlan / vlan / ip / udp"]).succeeds();
    assert!(hidden.ends_with("Drop: before every rule: headers that would evade the rules\n"), "{hidden}");
    let audited = explain(&bench, &["ip / udp dport=19"]).succeeds();
    assert!(audited.contains("edge: chargen matches: Drop (Audit: only counted)"), "{audited}");
    assert!(audited.ends_with("Pass: rule chargen of edge would drop it (Audit mode)\n"), "{audited}");
}

#[test]
fn a_packet_can_be_selected_and_bad_arguments_are_reported() {
    let bench = Bench::new();
    let frames: Vec<Vec<u8>> = corpus().into_iter().map(|named| named.frame).take(5).collect();
    let capture = bench.capture(&Format::default().pcap(&frames));
    let third = of_capture(&bench, &capture, &["--packet", "3"]).json();
    assert_eq!(third["packet"], 3);
    of_capture(&bench, &capture, &["--packet", "9"]).fails(1, &["has 5 packets, and no packet 9"]);
    of_capture(&bench, &capture, &["--packet", "0"]).fails(2, &["--packet"]);
    explain(&bench, &["ip / tcpp dport=1"]).fails(1, &["packet: tcpp: no such layer", "did you mean tcp?"]);
    explain(&bench, &[]).fails(2, &["<PACKET|--pcap"]);
}

#[test]
fn a_packet_counts_as_the_nodes_own_unless_its_addresses_are_given() {
    let bench = Bench::new();
    let firewall = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: edge}, spec: {interfaces: {names: [eth0]}, \
                    rules: [{name: ban, action: Drop, match: {sources: {cidrs: [192.0.2.7]}}}, {name: rest, action: Drop}]}}";
    let firewall = bench.file("firewall.yaml", firewall);
    let fleet = bench.file("admins.yaml", "adminNetworks: [192.0.2.7]");
    let explain = |source: &str, flags: &[&str]| {
        let packet = format!("ip src={source} dst=192.0.2.2 / tcp dport=22");
        let output = CliOutput::of(cli().args(["explain", &packet, "-f"]).arg(&firewall).args(flags));
        assert_eq!(output.err, "");
        output.out.lines().last().unwrap().to_owned()
    };
    let kept = "Pass: the failsafe passes this port of the node";
    assert_eq!(explain("192.0.2.8", &[]), kept);
    assert_eq!(explain("192.0.2.8", &["--node-address", "192.0.2.3"]), "Drop: rule rest of edge");
    assert_eq!(explain("192.0.2.7", &[]), "Drop: rule ban of edge");
    assert_eq!(explain("192.0.2.7", &["--fleet", fleet.to_str().unwrap()]), kept);
}

#[test]
fn a_protection_alone_gets_a_note_that_names_no_labels() {
    let bench = Bench::new();
    let file = bench.file("protection.yaml", include_str!("../../cluster/demo/protection.yaml"));
    let notes = CliOutput::of(cli().args(["explain", "ip / udp sport=123", "-f"]).arg(file)).err;
    assert!(notes.contains("no rules until it finds a flood") && !notes.contains("labels"), "{notes}");
}
