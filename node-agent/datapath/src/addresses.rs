//! Converts addresses and endpoints to and from the kernel program's layout.

use std::net::IpAddr;

use sluice_abi::{Address, ControlPeer};
use sluice_plan::ControlEndpoint;

/// 16 bytes in network order, IPv4 as `::ffff:a.b.c.d`.
pub fn address_bytes(address: IpAddr) -> Address {
    match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
        IpAddr::V6(v6) => v6.octets(),
    }
}

pub fn control_peer(endpoint: &ControlEndpoint) -> ControlPeer {
    ControlPeer { address: address_bytes(endpoint.address), port: endpoint.port, reserved: [0; 2] }
}

pub fn control_endpoint(peer: &ControlPeer) -> ControlEndpoint {
    ControlEndpoint { address: IpAddr::from(peer.address).to_canonical(), port: peer.port }
}
