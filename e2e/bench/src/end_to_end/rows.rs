//! Defines the end-to-end cases: no filter, native XDP programs, or the network stack's own filters.

use std::os::fd::AsFd;

use sluice_datapath::bench::{Repeatable, pass};
use sluice_e2e::packets::typical::udp;
use sluice_testkit::process::run;

use super::observer::Observer;
use super::receiver::{PASSED, Receiver};
use super::row::{Family, Row, Verdict};
use super::sender::{Sender, Source};
use super::syn_rows;
use crate::cases::{self, Label, Objects};

/// The UDP port of frames that are dropped.
pub const DROPPED: u16 = 1000;

/// The generator requires the two halves to be each other's complement.
const SOURCE: [u8; 4] = [64, 0, 191, 255];
/// Assumes an Ethernet header and an IPv4 header without options.
const UDP_CHECKSUM: std::ops::Range<usize> = 40..42;

pub struct Rows {
    /// The baseline: an empty native XDP program that drops.
    pub drop: Row,
    /// The baseline for rows that pass: an empty program that passes.
    pub pass: Row,
    pub rows: Vec<Row>,
    /// A message for each row that could not be set up.
    pub missing: Vec<String>,
}

pub fn all(source: Source) -> anyhow::Result<Rows> {
    let row = |name: &str, ours, verdict, receiver| row(source, name, ours, verdict, receiver);
    let dropped = |name: &str, ours, receiver| row(name, ours, Verdict::BeforeTheStack, receiver);
    let mut cables = (0..).map(|number| Receiver::new(&format!("cable{number}")));
    let mut cable = || cables.next().expect("the range is unbounded");
    let empty = Repeatable::empty()?;
    let drop = dropped("XDP drop, empty program", false, cable()?.with_program(empty.program_fd())?)?;
    let passing = |name: &str, ours, receiver| row(name, ours, Verdict::AtTheSocket, receiver);
    let empty_pass = passing("UDP socket, empty XDP pass", false, cable()?.with_program(pass()?.as_fd())?)?;

    let sluice = cases::loaded(&cases::one_port(DROPPED)?, 1)?;
    let again =
        dropped("XDP drop, empty program, another cable", false, cable()?.with_program(empty.program_fd())?)?;
    let mut all = vec![again, dropped("Sluice, 1 rule", true, cable()?.with_program(sluice.program_fd())?)?];
    let mut missing = Vec::new();
    match Objects::find() {
        Some(objects) => {
            let program = objects.one_port(DROPPED)?;
            let row = dropped("xdp-filter, 1 port", false, cable()?.with_program(program.program_fd())?)?;
            all.push(row);
        }
        None => missing.push(cases::MISSING.to_owned()),
    }
    let pcap = cases::loaded(&cases::dropping(vec![serde_json::json!({"pcap": expression()})])?, 1)?;
    all.push(dropped("Sluice, 1 pcap expression", true, cable()?.with_program(pcap.program_fd())?)?);
    for make in [nft_ingress, nft_prerouting, iptables, xt_bpf] {
        match make(source, cable()?) {
            Ok(row) => all.push(row),
            Err(error) => missing.push(format!("{error:#}")),
        }
    }
    all.extend(syn_rows::all(&mut cable, &mut missing)?);
    let many = cases::loaded(&cases::ten_thousand()?, 1)?;
    all.push(passing(
        "UDP socket, empty XDP pass, another cable",
        false,
        cable()?.with_program(pass()?.as_fd())?,
    )?);
    all.push(passing("UDP socket, no program", false, cable()?)?);
    let filtered =
        passing("UDP socket, Sluice with 10,000 rules", true, cable()?.with_program(many.program_fd())?)?;
    all.push(filtered);
    all.extend(observed(source, cable)?);
    Ok(Rows { drop, pass: empty_pass, rows: all, missing })
}

/// Compares a capture with tcpdump on frames that pass, because tcpdump sees no others.
fn observed(source: Source, mut cable: impl FnMut() -> anyhow::Result<Receiver>) -> anyhow::Result<Vec<Row>> {
    let node = cases::one_port(DROPPED)?;
    let plain = cases::loaded(&node, 1)?;
    let passing = |name: &str, ours, receiver, observer| {
        let row = row(
            source,
            &format!("UDP socket, Sluice with 1 rule{name}"),
            ours,
            Verdict::AtTheSocket,
            receiver,
        );
        row.map(|row| Row { observer, ..row })
    };
    let mut rows = vec![passing("", true, cable()?.with_program(plain.program_fd())?, None)?];
    for (which, port) in [("no frame", DROPPED), ("every frame", PASSED)] {
        let (expression, matches) = (format!("udp dst port {port}"), port == PASSED);
        let (capture, program) = Observer::capture(&node.plan, &expression, matches)?;
        let receiver = cable()?.with_program(program.program_fd())?;
        rows.push(passing(&format!(", capture of {which}"), true, receiver, Some(capture))?);
        let receiver = cable()?.with_program(plain.program_fd())?;
        let tcpdump = Observer::tcpdump(&receiver, &expression, matches)?;
        rows.push(passing(&format!(", tcpdump of {which}"), false, receiver, Some(tcpdump))?);
    }
    Ok(rows)
}

fn nft_ingress(source: Source, receiver: Receiver) -> anyhow::Result<Row> {
    let chain = "type filter hook ingress device eth0 priority 0;";
    row(source, "nft, netdev ingress", false, Verdict::BeforeTheStack, nft(receiver, "netdev", chain)?)
}

fn nft_prerouting(source: Source, receiver: Receiver) -> anyhow::Result<Row> {
    let chain = "type filter hook prerouting priority raw;";
    row(source, "nft, prerouting", false, Verdict::InTheStack, nft(receiver, "ip", chain)?)
}

/// The rule has no counter, because counters are optional in nftables.
fn nft(receiver: Receiver, family: &str, chain: &str) -> anyhow::Result<Receiver> {
    let commands = format!(
        "add table {family} bench; add chain {family} bench first {{ {chain} }}; \
         add rule {family} bench first udp dport {DROPPED} drop"
    );
    receiver.with_tool("nft", &[&commands])
}

fn iptables(source: Source, receiver: Receiver) -> anyhow::Result<Row> {
    let version = run("iptables", &["-V"])?;
    let kind = version.split(['(', ')']).nth(1).unwrap_or("legacy");
    let rule = ["-t", "raw", "-A", "PREROUTING", "-p", "udp", "--dport", &DROPPED.to_string(), "-j", "DROP"];
    let receiver = receiver.with_tool("iptables", &rule)?;
    row(source, &format!("iptables ({kind}), raw PREROUTING"), false, Verdict::InTheStack, receiver)
}

fn expression() -> String {
    format!("udp dst port {DROPPED} and udp[8] & 7 = 0")
}

/// `xt_bpf` sees packets from the IP header on, so tcpdump compiles the expression for an empty capture of raw IP packets.
fn xt_bpf(source: Source, receiver: Receiver) -> anyhow::Result<Row> {
    const RAW_IP: u32 = 101;
    let capture = tempfile::NamedTempFile::new()?;
    std::fs::write(
        &capture,
        [0xa1b2_c3d4, 0x0004_0002, 0, 0, 65_535, RAW_IP].map(u32::to_le_bytes).concat(),
    )?;
    let code =
        run("tcpdump", &["-Z", "root", "-ddd", "-r", &capture.path().to_string_lossy(), &expression()])?;
    let code = code.trim().replace('\n', ",");
    let rule = ["-t", "raw", "-A", "PREROUTING", "-m", "bpf", "--bytecode", &code, "-j", "DROP"];
    let name = "iptables with xt_bpf, the same expression";
    row(source, name, false, Verdict::InTheStack, receiver.with_tool("iptables", &rule)?)
}

fn row(source: Source, name: &str, ours: bool, verdict: Verdict, receiver: Receiver) -> anyhow::Result<Row> {
    let passes = verdict == Verdict::AtTheSocket;
    Ok(Row {
        label: Label { name: name.to_owned(), ours, bar: None },
        family: if passes { Family::Passes } else { Family::Drops },
        verdict,
        sender: Sender::new(source, frame(if passes { PASSED } else { DROPPED }), &receiver)?,
        receiver,
        observer: None,
    })
}

/// The frame has no UDP checksum, because the generator varies the source address.
pub fn frame(port: u16) -> Vec<u8> {
    let mut frame = udp(SOURCE, port);
    frame[UDP_CHECKSUM].fill(0);
    frame
}
