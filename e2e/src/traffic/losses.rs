//! Reads the drop counters of interface and socket queues.
//!
//! A packet that a queue dropped is not counted as a verdict.

use std::time::Duration;

use anyhow::Context;
use sluice_testkit::netns::ip;
use sluice_testkit::process::{eventually, run};

/// The qdisc's limit in packets, which is more than the sender's socket can have in flight.
const QUEUE: &str = "10000";

/// Adds a qdisc to the interface. Since Linux 6.16, a veth with a qdisc applies backpressure when its peer is busy.
/// Without a qdisc, it drops packets.
pub fn enable_backpressure(netns: &str, interface: &str) -> anyhow::Result<()> {
    run("tc", &["-n", netns, "qdisc", "replace", "dev", interface, "root", "pfifo", "limit", QUEUE])?;
    Ok(())
}

/// Returns the transmit drops of the interface and its qdisc.
pub fn interface_drops(netns: &str, interface: &str) -> anyhow::Result<u64> {
    let link = json(&ip(&["-n", netns, "-s", "-j", "link", "show", "dev", interface])?)?;
    let queue = json(&run("tc", &["-n", netns, "-s", "-j", "qdisc", "show", "dev", interface])?)?;
    let dropped = link["stats64"]["tx"]["dropped"].as_u64();
    let dropped = dropped.with_context(|| format!("{interface} has no statistics"))?;
    Ok(dropped + queue["drops"].as_u64().unwrap_or_default())
}

/// Returns the drops of the UDP socket on this port in the caller's namespace.
pub fn socket_drops(port: u16) -> anyhow::Result<u64> {
    // Retry, because the table is read in chunks. A row is skipped if an earlier socket, such as the other receiver's, closes meanwhile.
    eventually(Duration::from_secs(1), || listed_drops(port))
        .with_context(|| format!("no socket at port {port}"))
}

fn listed_drops(port: u16) -> anyhow::Result<Option<u64>> {
    let table = std::fs::read_to_string("/proc/thread-self/net/udp")?;
    let local = format!(":{port:04X}");
    let row = table.lines().map(str::split_whitespace).find_map(|mut fields| {
        let mine = fields.nth(1).is_some_and(|address| address.ends_with(&local));
        mine.then(|| fields.next_back()).flatten()
    });
    row.map(str::parse).transpose().context("drops of a socket")
}

fn json(text: &str) -> anyhow::Result<serde_json::Value> {
    let mut found: serde_json::Value = serde_json::from_str(text)?;
    Ok(found[0].take())
}
