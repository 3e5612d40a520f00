//! Defines the end-to-end cases that answer a forged SYN: Sluice's challenge, nftables' SYNPROXY and the kernel's cookies.

use sluice_datapath::bench::Repeatable;
use sluice_e2e::packets::typical::DESTINATION;

use super::receiver::Receiver;
use super::rows::{Family, Row, Verdict};
use super::sender::Sender;
use crate::cases::{self, Bar, Label};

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
    let row = |name: &str, bar: Option<Bar>, verdict, receiver: Receiver| {
        anyhow::Ok(Row {
            label: Label { name: name.to_owned(), ours: bar.is_some(), bar },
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
        row(
            "SYN, Sluice's challenge",
            Some(Bar::Rows(1.0, COOKIES.to_owned())),
            Verdict::BeforeTheStack,
            challenger,
        )?,
        row(COOKIES, None, Verdict::AtTheListener, cable()?.answering(PORT)?)?,
    ];
    match cable()?.answering(PORT)?.with_tool("nft", &[&synproxy_rules(PORT)]) {
        Ok(proxy) => rows.push(row("SYN, nftables' SYNPROXY", None, Verdict::InTheStack, proxy)?),
        Err(error) => missing.push(format!("{error:#}")),
    }
    Ok(rows)
}
