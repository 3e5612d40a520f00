//! Reads the kernel's packet counters in the calling thread's network namespace.

use anyhow::Context;
use serde_json::Value;
use sluice_testkit::process::run;

/// Returns the number of frames that a veth's peer has processed.
pub fn processed(interface: &str) -> anyhow::Result<u64> {
    const SENT_PACKETS_COLUMN: usize = 9;
    let devices = std::fs::read_to_string("/proc/thread-self/net/dev")?;
    let line = devices.lines().find_map(|line| line.trim_start().strip_prefix(interface)?.strip_prefix(':'));
    let packets = line.and_then(|line| line.split_whitespace().nth(SENT_PACKETS_COLUMN));
    Ok(packets.with_context(|| format!("{interface} has no counters"))?.parse()?)
}

/// IPv4 packets that passed all filters.
#[derive(Clone, Copy, Debug)]
pub struct Delivered {
    pub total: u64,
    /// A program read these from a UDP socket.
    pub read: u64,
}

pub fn delivered() -> anyhow::Result<Delivered> {
    let counters: Value =
        serde_json::from_str(&run("nstat", &["--json", "--ignore", "--noupdate", "--zeros"])?)?;
    Ok(Delivered {
        total: number(&counters, "/kernel/IpInDelivers")?,
        read: number(&counters, "/kernel/UdpInDatagrams")?,
    })
}

fn number(json: &Value, pointer: &str) -> anyhow::Result<u64> {
    json.pointer(pointer).and_then(Value::as_u64).with_context(|| format!("iproute2 reports no {pointer}"))
}
