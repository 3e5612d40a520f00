//! Determines which of a session's routes lead to their load balancer. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_bgp::SessionStatus;
use sluice_netdev::Nic;
use sluice_proto::v1::BgpRoutes;

use crate::balancer::NodeView;
use crate::balancer::node_view::balancing_interfaces;
use crate::host::stacking::with_upper_devices;

/// Returns the sent VIPs, except those whose traffic arrives on an interface that does not balance them.
pub fn routes(view: &NodeView, status: &SessionStatus) -> BgpRoutes {
    let entry_nic = status.local_address.and_then(|address| entry_interface(view, address));
    let unbalanced_vips = entry_nic.map_or_default(|nic| unbalanced(view, nic.index));
    let mut routes = BgpRoutes::default();
    for vip in status.routes.difference(&unbalanced_vips) {
        match vip {
            IpAddr::V4(vip) => routes.ipv4.extend(vip.octets()),
            IpAddr::V6(vip) => routes.ipv6.extend(vip.octets()),
        }
    }
    if let Some(nic) = entry_nic
        && !status.routes.is_disjoint(&unbalanced_vips)
    {
        routes.unbalanced_interface.clone_from(&nic.name);
    }
    routes
}

/// Returns the interface that receives a next hop's traffic. Traffic for a loopback or dummy device can arrive on any interface.
fn entry_interface(view: &NodeView, next_hop: IpAddr) -> Option<&Nic> {
    let mut holders = view.facts.addresses.iter().filter(|local| local.address == next_hop);
    let nic = view.facts.nic(holders.next()?.index)?;
    let has_several_holders = holders.next().is_some();
    if has_several_holders || nic.driver.as_deref() == Some("dummy") {
        return None;
    }
    Some(nic)
}

/// Returns the VIPs with a load balancer that does not see this interface's frames. kube-proxy serves a Service on any interface.
fn unbalanced(view: &NodeView, index: u32) -> BTreeSet<IpAddr> {
    // Load balancers that run on the same interfaces share the answer.
    let mut coverage_cache = BTreeMap::new();
    let mut vips = BTreeSet::new();
    for part in view.plan.balancers.parts.iter().filter(|part| part.balances && !part.settings.is_service) {
        let is_covered =
            coverage_cache.entry(balancing_interfaces(view, part)).or_insert_with_key(|balancing| {
                with_upper_devices(&view.facts, balancing.clone()).contains(&index)
            });
        if !*is_covered {
            vips.extend(part.vips.iter().map(|vip| vip.address));
        }
    }
    vips
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::balancer::node_view::fixtures::{VIP, address, ip, nic, view};

    /// Interface 2 balances and carries VLAN device 3. Interface 4 is another NIC, and 5 a dummy device.
    #[test]
    fn a_route_counts_only_if_its_traffic_reaches_the_load_balancer() {
        for (holder, is_service, is_reached) in [
            (2, false, true),
            (3, false, true),
            (4, false, false),
            (4, true, true),
            (5, false, true),
            (1, false, true),
        ] {
            let mut view = view(|part| part.settings.is_service = is_service);
            view.facts.nics = vec![
                nic(2),
                Nic { vlan_parent: Some(2), ..nic(3) },
                Nic { name: "eth1".into(), ..nic(4) },
                Nic { driver: Some("dummy".into()), ..nic(5) },
            ];
            view.facts.addresses = [address(holder, "198.18.0.11", 24)].into();
            let status = SessionStatus {
                local_address: Some(ip("198.18.0.11")),
                routes: Arc::new([ip(VIP)].into()),
                ..SessionStatus::default()
            };
            let found = routes(&view, &status);
            let expected = if is_reached { (vec![192, 0, 2, 10], "") } else { (vec![], "eth1") };
            assert_eq!((found.ipv4, found.unbalanced_interface.as_str()), expected, "{holder} {is_service}");
        }
    }
}
