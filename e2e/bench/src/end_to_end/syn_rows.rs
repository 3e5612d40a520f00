//! Defines the end-to-end cases that answer a forged SYN: Sluice's challenge, nftables' SYNPROXY and the kernel's cookies.

use sluice_datapath::bench::Repeatable;
use sluice_e2e::packets::typical::DESTINATION;

use super::receiver::Receiver;
use super::row::{Family, Row, Verdict};
use super::sender::Sender;
use crate::cases::{self, Label};

const PORT: u16 = 443;
const COOKIES: &str = "SYN, the kernel's cookies";

/// Returns the rules that nftables' manual gives for SYNPROXY. Handshakes also need `nf_conntrack_tcp_loose=0`.
pub fn synproxy_rules(port: u16) -> String {
    format!(
        "table ip synproxy_rules {{
           chain raw {{ type filter hook prerouting priority raw; tcp dport {port} tcp flags syn notrack; }}
           chain input {{
             type filter hook input priority filter;
             tcp dport {port} ct state invalid,untracked synproxy mss 1460 wscale 7 timestamp sack-perm
             tcp dport {port} ct state invalid drop
           }}
         }}"
    )
}

/// These rows include the sender's cost, so they are comparable only with each other.
pub fn all(
    mut cable: impl FnMut() -> anyhow::Result<Receiver>,
    missing: &mut Vec<String>,
) -> anyhow::Result<Vec<Row>> {
    let row = |name: &str, ours: bool, verdict, receiver: Receiver| {
        anyhow::Ok(Row {
            label: Label { name: name.to_owned(), ours, bar: None },
            family: Family::Answers,
            verdict,
            sender: Sender::forger((DESTINATION, PORT), &receiver)?,
            receiver,
            observer: None,
        })
    };
    let (sluice, sink) = (cases::loaded(&cases::challenging(PORT)?, 1)?, Repeatable::empty()?);
    let challenger =
        cable()?.answering(PORT)?.with_program(sluice.program_fd())?.with_sink(sink.program_fd())?;
    let mut rows = vec![
        row("SYN, Sluice's challenge", true, Verdict::BeforeTheStack, challenger)?,
        row(COOKIES, false, Verdict::AtTheListener, cable()?.answering(PORT)?)?,
    ];
    match cable()?.answering(PORT)?.with_tool("nft", &[&synproxy_rules(PORT)]) {
        Ok(proxy) => rows.push(row("SYN, nftables' SYNPROXY", false, Verdict::InTheStack, proxy)?),
        Err(error) => missing.push(format!("{error:#}")),
    }
    Ok(rows)
}
