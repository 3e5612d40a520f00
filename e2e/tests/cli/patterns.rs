//! Tests `dns`, `p0f` and `pcap` matches in `simulate`, `explain` and `compile`.

use serde_json::{Value, json};
use sluice_e2e::packets::{Ipv4, tcp};
use sluice_frames::udp_carrying;

use super::captures::Format;
use super::run::{CliOutput, cli};
use super::simulate::Bench;

const RULES: &str = r#"
  - {name: names, action: Drop, match: {destinationPorts: ["53"], dns: {names: ["*.www.example.uk"]}}}
  - {name: junk, action: Drop, match: {destinationPorts: ["53"], dns: {malformed: true}}}
  - {name: tool, action: Drop, match: {p0f: ["4:64:0:*:65535,*:::0", "4:64:0:*:65535,*::id-:0", "4:64:0:*:65535,*::df,id+:0"]}}
  - {name: mode-7, action: Drop, match: {pcap: "udp src port 123 and udp[8] & 7 = 7"}}
"#;

fn bench(rules: &str) -> Bench {
    let bench = Bench::new();
    let head = "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {name: edge}\n";
    let policy = format!("{head}spec:\n  interfaces: {{names: [eth0]}}\n  rules:\n{rules}");
    std::fs::write(bench.policies(), policy).unwrap();
    bench
}

fn run(bench: &Bench, command: &str, flags: &[&str]) -> CliOutput {
    CliOutput::of(cli().args([command, "-f"]).arg(bench.policies()).args(flags))
}

fn datagram(source: u16, destination: u16, data: &[u8]) -> Vec<u8> {
    Ipv4::default().frame(17, &udp_carrying(source, destination, data))
}

fn query(name: &[u8]) -> Vec<u8> {
    datagram(4000, 53, &[&[0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0], name, &[0, 0, 1, 0, 1]].concat())
}

/// Returns one key of each packet's line. The kernel and the interpreter must agree.
fn simulated(bench: &Bench, capture: &[u8], key: &str) -> Value {
    let capture = bench.capture(capture);
    let kernel = bench.simulate(&capture, &["-o", "json"]).succeeds();
    assert_eq!(bench.simulate(&capture, &["-o", "json", "--interpret"]).succeeds(), kernel);
    kernel.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()[key].clone()).collect()
}

#[test]
fn simulate_names_the_rule_of_each_pattern() {
    let frames = [
        query(b"\x01a\x03WWW\x07example\x02uk"),
        query(b"\x03www\x07example\x02uk"),
        datagram(4000, 53, b"junk"),
        Ipv4::default().frame(6, &tcp(4000, 443, 0x02)),
        Ipv4::default().frame(6, &tcp(4000, 443, 0x12)),
        datagram(123, 4000, &[0x17, 0, 3, 42]),
        datagram(123, 4000, &[0x24, 2, 6, 0]),
    ];
    let rules = simulated(&bench(RULES), &Format::default().pcap(&frames), "rule");
    assert_eq!(rules, json!(["names", null, "junk", "tool", null, "mode-7", null]));
}

#[test]
fn a_verdict_is_a_guess_if_the_capture_lacks_bytes_that_a_pattern_reads() {
    let mut question = query(b"\x01a\x03www\x07example\x02uk")[42..].to_vec();
    question.resize(600, 0);
    let frames = [datagram(4000, 53, &question)];
    for (fields, short, enough) in
        [("dns: {names: ['*.www.example.uk']}", 60, 400), ("pcap: 'udp[100] = 7'", 100, 400)]
    {
        let bench = bench(&format!("  - {{name: r, action: Drop, match: {{{fields}}}}}\n"));
        let guess = |snap| simulated(&bench, &Format { snap, ..Format::default() }.pcap(&frames), "guess");
        assert_eq!((guess(short), guess(enough)), (json!([true]), json!([null])), "{fields}");
    }
}

#[test]
fn explain_escapes_names_and_expressions_and_shortens_lists() {
    let names: Vec<String> = (0..20).map(|number| format!("n{number}.uk")).collect();
    let bench = bench(&format!(
        "  - {{name: r, action: Drop, match: {{dns: {{names: {names:?}, types: [A, ANY]}}, pcap: \"udp\\nor tcp\"}}}}\n"
    ));
    let capture = bench.capture(&Format::default().pcap(&[query(b"\x04\x1b[2J\x02uk")]));
    let said = run(&bench, "explain", &["--pcap", capture.to_str().unwrap()]).succeeds();
    let dns = r"no   dns: \027\0912J.uk type A; wanted: n0.uk, n1.uk, n2.uk, n3.uk, n4.uk, and 15 more, type A or ANY";
    assert!(said.contains(dns) && said.contains(r"wanted: udp\nor tcp"), "{said}");
    let refused = run(&bench, "explain", &["ip / udp / dns type=\x1b[2J"]);
    assert!(refused.code == 1 && !refused.err.contains('\x1b'), "{refused:?}");
}

#[test]
fn compile_reports_programs_and_prints_them_on_request() {
    let bench = bench(RULES);
    let report = &run(&bench, "compile", &["-o", "json"]).json()["matchPrograms"];
    let programs = report["programs"].as_array().unwrap();
    let mut kinds: Vec<String> =
        programs.iter().map(|one| format!("{} {}", one["kind"].as_str().unwrap(), one["rules"])).collect();
    kinds.sort();
    assert_eq!(kinds, ["dns 2", "p0f 1", "pcap 1"]);
    let size: u64 = programs.iter().map(|one| one["size"].as_u64().unwrap()).sum();
    assert_eq!((&report["size"], &report["limit"]), (&json!(size), &json!(32_000)));
    assert!(programs.iter().all(|one| one["instructions"].is_null()), "{report}");

    let brief = run(&bench, "compile", &[]).succeeds();
    assert!(brief.contains(&format!("match programs: {size} of 32000 instructions")), "{brief}");
    let full = run(&bench, "compile", &["--instructions"]).succeeds();
    let listing = full.strip_prefix(&brief).unwrap();
    assert!(listing.contains("(pcap):\n   0: ") && listing.contains(": return "), "{listing}");
    assert!(run(&Bench::new(), "compile", &["-o", "json"]).json()["matchPrograms"].is_null());
}
