//! Runs `kubectl sluice pattern` on generated captures. It needs no privileges.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use sluice_frames::{Ipv4, ethernet, patched, tcp_with, udp_carrying};
use tempfile::TempDir;

struct Captures(TempDir);

struct Run {
    code: Option<i32>,
    out: String,
    err: String,
}

impl Captures {
    /// Writes `baseline.pcap`, and `attack.pcap` with the flood and 100 ordinary packets.
    fn with_flood(flood: impl Iterator<Item = Vec<u8>>) -> Captures {
        let captures = Captures(tempfile::tempdir().unwrap());
        captures.write("baseline.pcap", (0..1000).map(client));
        captures.write("attack.pcap", flood.chain((1000..1100).map(client)));
        captures
    }

    fn write(&self, name: &str, frames: impl Iterator<Item = Vec<u8>>) {
        let mut file: Vec<u8> = [0xa1b2_c3d4_u32, 0x0004_0002, 0, 0, 128, 1].map(u32::to_le_bytes).concat();
        for frame in frames {
            let kept = frame.len().min(128);
            file.extend([0, 0, kept as u32, frame.len() as u32].map(u32::to_le_bytes).concat());
            file.extend(&frame[..kept]);
        }
        std::fs::write(self.0.path().join(name), file).unwrap();
    }

    fn run(&self, line: &str) -> Run {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-sluice"));
        let output =
            command.args(line.split_whitespace()).current_dir(&self.0).stdin(Stdio::null()).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Run { code: output.status.code(), out: text(output.stdout), err: text(output.stderr) }
    }

    fn pattern(&self, flags: &str) -> Run {
        let run = self.run(&format!("pattern --attack attack.pcap --baseline baseline.pcap {flags}"));
        assert_eq!(run.code, Some(0), "{}", run.err);
        run
    }
}

fn from(index: u32) -> Ipv4 {
    Ipv4 { source: Ipv4Addr::from(0x0a00_0000 + index), ..Ipv4::default() }
}

/// Gives the frame its own IP id, as an IP stack does.
fn numbered(frame: Vec<u8>, index: u32) -> Vec<u8> {
    patched(frame, 18, &(index as u16).to_be_bytes())
}

fn client(index: u32) -> Vec<u8> {
    let (flags, words) = if index.is_multiple_of(4) { (0x02, 10) } else { (0x10, 8) };
    numbered(from(index % 5).frame(6, &tcp_with(40_000 + index as u16, 443, flags, words)), index)
}

fn ntp(index: u32) -> Vec<u8> {
    numbered(from(1000 + index).frame(17, &udp_carrying(123, 80, &[0x97; 440])), index)
}

fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
fn the_default_output_explains_the_pattern() {
    let out = Captures::with_flood((0..900).map(ntp)).pattern("").out;
    assert_has(
        &out,
        &["ntp-amplification: 90.0%", "source port", "0 of 1000 baseline packets", "at most 0.300%"],
    );
}

#[test]
fn the_yaml_output_is_a_filter_that_drops_the_flood_at_its_destination() {
    let captures = Captures::with_flood((0..900).map(ntp));
    assert_has(&captures.pattern("-o yaml").out, &["name: ddos-ntp-amplification", "defaultRoute: true"]);
    let yaml = captures.pattern("-o yaml --name flood --interface eth7").out;
    assert_has(&yaml, &["name: flood", "eth7", "198.51.100.77/32"]);
    std::fs::write(captures.0.path().join("flood.yaml"), yaml).unwrap();
    let explained = captures.run("explain -f flood.yaml --pcap attack.pcap --packet 1");
    assert_has(&(explained.out + &explained.err).to_lowercase(), &["drop", "ntp-amplification"]);
    assert_eq!(captures.run("lint -f flood.yaml").code, Some(0));
}

#[test]
fn tcpdump_flowspec_and_json_describe_the_same_pattern() {
    let captures = Captures::with_flood((0..900).map(ntp));
    let expression = "ip and ip[9] = 17 and udp[0:2] = 123 and ip[2:2] >= 428";
    assert_eq!(captures.pattern("-o tcpdump").out, format!("{expression}\n"));
    assert_eq!(
        captures.pattern("-o flowspec").out,
        "# ntp-amplification\nroute { match { destination 198.51.100.77/32; protocol =17; source-port =123; \
         packet-length >=428; } then { discard; } }\n"
    );
    let json: serde_json::Value = serde_json::from_str(&captures.pattern("-o json").out).unwrap();
    assert_eq!(json["patterns"][0]["tcpdump"], expression);
    assert_eq!(json["patterns"][0]["match"]["sourcePorts"][0], "123");
}

#[test]
fn each_flowspec_rule_has_a_destination_however_many_networks_are_attacked() {
    let spread = |index: u32| {
        let destination = Ipv4Addr::new(198, 18, (index % 20) as u8, (index / 20) as u8);
        let ip = Ipv4 { destination, ..from(1000 + index) };
        numbered(ip.frame(17, &udp_carrying(123, 80, &[0x97; 440])), index)
    };
    let out = Captures::with_flood((0..900).map(spread)).pattern("-o flowspec").out;
    let rules: Vec<&str> = out.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(rules.len(), 20, "{out}");
    for (network, rule) in rules.iter().enumerate() {
        assert_has(rule, &[&format!("match {{ destination 198.18.{network}.0/24; protocol =17;")]);
    }
}

#[test]
fn a_flowspec_rule_that_would_drop_clients_is_commented_out() {
    let syn_with_odd_window = |index: u32| {
        let segment = patched(tcp_with(2000 + index as u16, 443, 0x02, 10), 14, &[0x04, 0x01]);
        numbered(from(1000 + index).frame(6, &segment), index)
    };
    let out = Captures::with_flood((0..900).map(syn_with_odd_window)).pattern("-o flowspec").out;
    assert_has(&out, &["cannot express TCP window: 1025", "matches 250 of 1000 baseline packets"]);
    assert!(out.lines().all(|line| line.starts_with('#')), "{out}");
}

#[test]
fn a_flood_that_looks_like_clients_prints_no_rule_and_says_why() {
    let captures = Captures::with_flood((2000..2900).map(client));
    for format in ["tcpdump", "yaml", "flowspec"] {
        let run = captures.pattern(&format!("-o {format}"));
        assert_eq!(run.out, "");
        assert_has(&run.err, &["no safe pattern", "look like the baseline"]);
    }
}

#[test]
fn a_large_capture_is_sampled_and_the_baseline_is_optional() {
    let captures = Captures::with_flood((0..12_000).map(ntp));
    let out = captures.run("pattern --attack attack.pcap").out;
    assert_has(
        &out,
        &["12100 IP packets, of which 10000 were sampled", "ntp-amplification", "there is no baseline"],
    );
    assert_eq!(captures.run("pattern --attack attack.pcap").out, out);
}

#[test]
fn bad_input_is_an_error_that_names_the_problem() {
    let captures = Captures::with_flood((0..900).map(ntp));
    captures.write("arp.pcap", [ethernet(0x0806, &[0; 28])].into_iter());
    for (flags, code, message) in [
        ("--attack missing.pcap", 1, "missing.pcap"),
        ("--attack arp.pcap", 1, "arp.pcap: the capture has no IPv4 or IPv6 packets"),
        ("--attack attack.pcap -o yaml --interface a/b", 1, "check --name and --interface"),
        ("--attack attack.pcap --name My_Filter", 2, "use lowercase letters"),
        ("--attack - --baseline -", 2, "standard input"),
    ] {
        let run = captures.run(&format!("pattern {flags}"));
        assert_eq!(run.code, Some(code), "{flags}");
        assert_has(&run.err, &[message]);
    }
}
