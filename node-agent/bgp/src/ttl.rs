//! Chooses the TTL of a session's packets.

use std::net::IpAddr;

use ipnet::IpNet;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::SockaddrStorage;

use crate::PeerConfig;

pub const MAX_TTL: u8 = 255;

/// Returns the TTL for a session with this peer.
///
/// A router with TTL security (RFC 5082) accepts only the highest TTL, and other routers accept any.
/// An eBGP router outside the node's subnets gets a TTL of 1, so that only `multihop` lets a session cross a gateway.
/// Gateways do not forward packets to a link-local address, which is often the far end of a /32.
pub async fn of(config: &PeerConfig) -> u8 {
    let router = config.address.ip();
    let is_link_local = matches!(router, IpAddr::V4(address) if address.is_link_local());
    if config.multihop || config.is_internal() || is_link_local {
        return MAX_TTL;
    }
    // A node can have thousands of addresses, and reading them must not delay BFD.
    let is_adjacent = tokio::task::spawn_blocking(move || is_in_own_subnet(router)).await;
    if is_adjacent.unwrap_or(false) { MAX_TTL } else { 1 }
}

fn is_in_own_subnet(router: IpAddr) -> bool {
    let Ok(addresses) = getifaddrs() else { return false };
    addresses.filter_map(|address| subnet(&address)).any(|subnet| subnet.contains(&router))
}

fn subnet(interface: &InterfaceAddress) -> Option<IpNet> {
    IpNet::with_netmask(ip(interface.address.as_ref()?)?, ip(interface.netmask.as_ref()?)?).ok()
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    match address.as_sockaddr_in() {
        Some(address) => Some(IpAddr::V4(address.ip())),
        None => address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())),
    }
}
