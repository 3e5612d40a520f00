//! Connects the clients' host to the hub with a round trip of 80 ms.

use std::time::Duration;

use etherparse::{NetSlice, SlicedPacket, TransportSlice};
use sluice_e2e::harness::fleet::Fleet;
use sluice_e2e::harness::fleet::distant::DistantHost;
use sluice_e2e::protection::SERVER;
use sluice_testkit::delay_line::Path;

use super::kinds::{Kind, NETWORK};

pub fn connect(fleet: &Fleet) -> anyhow::Result<DistantHost> {
    let host = fleet.distant_host(Path { round_trip: Duration::from_millis(80), drops: is_filtered })?;
    host.netns.ip(&["route", "add", "local", NETWORK, "dev", "lo"])?;
    fleet.hub.ip(&["route", "add", NETWORK, "via", "10.81.0.2"])?;
    fleet.hub.ip(&["route", "add", &SERVER.to_string(), "via", "10.80.1.2"])?;
    Ok(host)
}

/// Stands for a firewall that drops the RST with which its client answers a challenge.
fn is_filtered(frame: &[u8]) -> bool {
    let Ok(SlicedPacket { net: Some(NetSlice::Ipv4(ip)), transport: Some(TransportSlice::Tcp(tcp)), .. }) =
        SlicedPacket::from_ethernet(frame)
    else {
        return false;
    };
    tcp.rst() && Kind::NewTcpBehindFirewall.has(ip.header().source_addr())
}
