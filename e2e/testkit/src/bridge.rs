//! Connects hosts to a bridge so that each gets only its own unicast frames, as behind a NIC.
//!
//! A bridge floods the frames for a host that has left it. A NIC ignores such frames, but a veth gives them to XDP. The other nodes
//! would then forward or answer a lost node's packets, and hide the gap of a failover.

use anyhow::Context;

use crate::netns::{Netns, mac};

/// Adds `port`, whose peer is the `eth0` of `host`, to a bridge of `switch`. `e2e/cluster/net.sh` does the same for a cluster's nodes.
///
/// A port loses its settings when it leaves the bridge, so use this function for its return too.
pub fn plug_in(switch: &Netns, bridge: &str, port: &str, host: &Netns) -> anyhow::Result<()> {
    let address = mac(host, "eth0")?.map(|byte| format!("{byte:02x}")).join(":");
    switch.ip(&["link", "set", port, "master", bridge])?;
    switch.ip(&["link", "set", port, "type", "bridge_slave", "flood", "off"])?;
    // Without flooding, a host would otherwise get no unicast frame until it has sent one.
    switch.run("bridge", &["fdb", "replace", &address, "dev", port, "master", "static"])?;
    Ok(())
}

/// Returns the number of IP packets that the host's stack has received on `eth0` for another MAC address.
pub fn packets_for_other_hosts(host: &Netns) -> anyhow::Result<u64> {
    let text = host.ip(&["-json", "-stats", "-stats", "link", "show", "dev", "eth0"])?;
    let links: serde_json::Value = serde_json::from_str(&text)?;
    let received = links[0]["stats64"].get("rx").context("eth0 has no statistics")?;
    // `ip` omits this counter while it is 0.
    Ok(received["otherhost"].as_u64().unwrap_or(0))
}
