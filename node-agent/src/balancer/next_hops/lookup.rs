//! Reads next hops and source addresses from netlink.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_abi::{HopState, NextHop};
use sluice_netdev::{Hop, Netlink, Unresolved};
use sluice_plan::NodePlan;
use sluice_tunnel::to_abi;

/// The result of one lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    Found(NextHop),
    Missing(Unresolved),
    /// Netlink returned this error.
    Failed(String),
}

/// An address from which this node can check a VIP.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    pub index: u32,
    pub address: IpAddr,
}

/// Returns the backends that this node balances to, and the routers that get its VIPs.
pub fn destinations(plan: &NodePlan) -> BTreeSet<IpAddr> {
    let balancing = || plan.balancers.parts.iter().filter(|part| part.balances);
    let backends = balancing().flat_map(|part| &part.targets).map(|target| target.backend);
    let balances_any = balancing().next().is_some();
    let routers = plan.bgp_peers.iter().filter(|peer| peer.settings.takes_vips && balances_any);
    backends.chain(routers.map(|peer| peer.settings.address.ip())).collect()
}

/// Looks up the next hop to a backend. It also makes the kernel resolve a neighbour whose entry is missing or stale.
pub async fn look_up(netlink: &Netlink, backend: IpAddr) -> Lookup {
    match netlink.hop(backend).await {
        Ok(Ok(hop)) => Lookup::Found(next_hop(&hop)),
        Ok(Err(unresolved)) => Lookup::Missing(unresolved),
        Err(error) => Lookup::Failed(error.to_string()),
    }
}

/// Returns the node's global addresses that are not VIPs, or none if no balancer mixes families.
pub async fn sources(netlink: &Netlink, plan: &NodePlan) -> Vec<Source> {
    let parts = &plan.balancers.parts;
    if !parts.iter().any(|part| part.balances && part.settings.mixes_families) {
        return Vec::new();
    }
    let vips: BTreeSet<IpAddr> = parts.iter().flat_map(|part| &part.vips).map(|vip| vip.address).collect();
    let addresses = match netlink.addresses().await {
        Ok(addresses) => addresses,
        Err(error) => {
            tracing::warn!(%error, "cannot read the node's addresses");
            return Vec::new();
        }
    };
    let usable =
        addresses.into_iter().filter(|local| local.global && !local.vip && !vips.contains(&local.address));
    usable.map(|local| Source { index: local.index, address: local.address }).collect()
}

fn next_hop(hop: &Hop) -> NextHop {
    NextHop {
        source: to_abi(hop.source),
        destination_mac: hop.destination_mac,
        source_mac: hop.source_mac,
        ifindex: hop.index,
        mtu: hop.mtu.try_into().unwrap_or(u16::MAX),
        state: HopState::Resolved as u8,
        reserved: 0,
        tag: hop.tag,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hop_is_converted_to_the_map_layout() {
        let hop = Hop {
            index: 3,
            tag: 0x8100_0064,
            source: "192.0.2.1".parse().expect("an address"),
            source_mac: [1; 6],
            destination_mac: [2; 6],
            mtu: 70_000,
        };
        let next = next_hop(&hop);
        assert_eq!(next.source, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 192, 0, 2, 1]);
        assert_eq!((next.mtu, next.state, next.ifindex), (u16::MAX, HopState::Resolved as u8, 3));
        assert_eq!(next.tag, 0x8100_0064);
    }
}
