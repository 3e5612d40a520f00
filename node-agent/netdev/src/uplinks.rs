//! Detection of uplinks: the interfaces that `defaultRoute: true` selects.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};

use futures::TryStreamExt;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteType, RouteVia,
};

use crate::{NetdevError, Netlink, Nic};

/// The longest prefix that counts as a piece of a default route. No single network is larger than a /8.
const MAX_PREFIX_LENGTH: u8 = 7;
/// The start of 2000::/3, which holds every public IPv6 address.
const GLOBAL_UNICAST: u128 = Ipv6Addr::new(0x2000, 0, 0, 0, 0, 0, 0, 0).to_bits();
const GLOBAL_UNICAST_PREFIX_LENGTH: u8 = 3;
/// Multicast and reserved IPv4 addresses start at 224.0.0.0.
const FIRST_MULTICAST_OCTET: u8 = 224;
/// Name prefixes of the devices by which network plugins steer pod traffic, with default routes in tables of their own.
const PLUGIN_DEVICES: [&str; 7] =
    ["cilium_", "flannel-wg", "egress.calico", "wireguard.cali", "wg-v6.cali", "antrea-", "ovn-k8s-"];

/// A default route, or a piece of one.
#[derive(Default)]
struct DefaultRoute {
    is_in_main_table: bool,
    interfaces: Vec<u32>,
    gateways: Vec<IpAddr>,
    nexthop: Option<u32>,
}

/// The interfaces and the next hops of all default routes.
pub(crate) struct DefaultRoutes {
    pub uplinks: BTreeSet<u32>,
    pub gateways: BTreeSet<IpAddr>,
}

impl Netlink {
    /// Reads the default routes of both families, in every routing table.
    pub(crate) async fn default_routes(&self) -> Result<DefaultRoutes, NetdevError> {
        let routes = self.dump_default_routes().await?;
        let gateways = routes.iter().flat_map(|route| &route.gateways).copied().collect();
        let (main, other): (Vec<_>, Vec<_>) = routes.into_iter().partition(|route| route.is_in_main_table);
        let mut uplinks: BTreeSet<u32> = main.into_iter().flat_map(|route| route.interfaces).collect();
        let other: BTreeSet<u32> = other.into_iter().flat_map(|route| route.interfaces).collect();
        if !other.is_subset(&uplinks) {
            let external = self.links().await?.into_iter().filter(|nic| !is_internal(nic));
            uplinks.extend(external.map(|nic| nic.index).filter(|index| other.contains(index)));
        }
        Ok(DefaultRoutes { uplinks, gateways })
    }

    /// Returns the default routes with their nexthop objects resolved to interfaces.
    async fn dump_default_routes(&self) -> Result<Vec<DefaultRoute>, NetdevError> {
        let mut routes = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut request = RouteMessage::default();
            request.header.address_family = family;
            let mut dump = Box::pin(self.route.route().get(request).execute());
            while let Some(route) = dump.try_next().await? {
                if is_default(&route) {
                    routes.push(DefaultRoute::of(&route));
                }
            }
        }

        // With net.ipv4.nexthop_compat_mode=0, a route names only its nexthop object.
        if routes.iter().any(|route| route.nexthop.is_some() && route.interfaces.is_empty()) {
            let nexthops = self.nexthops().await?;
            for route in &mut routes {
                if let Some(id) = route.nexthop {
                    route.interfaces.extend(nexthops.interfaces(id));
                    route.gateways.extend(nexthops.gateways(id));
                }
            }
        }
        Ok(routes)
    }
}

impl DefaultRoute {
    fn of(message: &RouteMessage) -> DefaultRoute {
        // The header has RT_TABLE_COMPAT for table numbers above 255.
        let is_in_main_table = message.header.table == RouteHeader::RT_TABLE_MAIN;
        let mut route = DefaultRoute { is_in_main_table, ..DefaultRoute::default() };
        for attribute in &message.attributes {
            match attribute {
                RouteAttribute::Oif(index) => route.interfaces.push(*index),
                RouteAttribute::MultiPath(hops) => {
                    route.interfaces.extend(hops.iter().map(|hop| hop.interface_index));
                    route.gateways.extend(hops.iter().flat_map(|hop| &hop.attributes).filter_map(gateway));
                }
                RouteAttribute::NhId(id) => route.nexthop = Some(*id),
                other => route.gateways.extend(gateway(other)),
            }
        }
        route
    }
}

fn gateway(attribute: &RouteAttribute) -> Option<IpAddr> {
    match attribute {
        RouteAttribute::Gateway(RouteAddress::Inet(address)) => Some(IpAddr::V4(*address)),
        RouteAttribute::Gateway(RouteAddress::Inet6(address))
        | RouteAttribute::Via(RouteVia::Inet6(address)) => Some(IpAddr::V6(*address)),
        _ => None,
    }
}

/// Whether the route leads to the Internet at large: a default route, or a piece such as 128.0.0.0/1 or 2000::/3.
fn is_default(route: &RouteMessage) -> bool {
    route.header.kind == RouteType::Unicast && has_default_prefix(route)
}

/// As [`is_default`], for routes of any type: a blackhole route may replace a default route.
pub(crate) fn has_default_prefix(route: &RouteMessage) -> bool {
    let length = route.header.destination_prefix_length;
    let is_public = |attribute: &RouteAttribute| match attribute {
        RouteAttribute::Destination(RouteAddress::Inet(network)) => {
            network.octets()[0] < FIRST_MULTICAST_OCTET
        }
        RouteAttribute::Destination(RouteAddress::Inet6(network)) => {
            let common_bits = (network.to_bits() ^ GLOBAL_UNICAST).leading_zeros();
            common_bits >= length.min(GLOBAL_UNICAST_PREFIX_LENGTH).into()
        }
        _ => false,
    };
    let covers_half_of_all_addresses = length <= 1;
    covers_half_of_all_addresses || (length <= MAX_PREFIX_LENGTH && route.attributes.iter().any(is_public))
}

/// Whether it is the device of a VPN such as WireGuard, Tailscale or OpenVPN.
fn is_vpn(nic: &Nic) -> bool {
    nic.without_ethernet && matches!(nic.driver.as_deref(), Some("wireguard" | "tun" | "ovpn" | "ovpn-dco"))
}

/// Whether a route by this device only redirects traffic within the node or the cluster, or into a VPN over another uplink.
///
/// An outgoing filter that allows only the VPN's server on the uplink would otherwise also drop everything within the VPN.
fn is_internal(nic: &Nic) -> bool {
    nic.loopback || is_vpn(nic) || matches!(nic.driver.as_deref(), Some("vrf" | "dummy")) || is_of_plugin(nic)
}

pub(crate) fn is_of_plugin(nic: &Nic) -> bool {
    PLUGIN_DEVICES.iter().any(|prefix| nic.name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vpn_with_a_routing_table_of_its_own_is_no_uplink() {
        let device =
            |driver: &str| Nic { driver: Some(driver.into()), without_ethernet: true, ..Nic::default() };
        for driver in ["wireguard", "tun", "ovpn", "ovpn-dco"] {
            assert!(is_internal(&device(driver)), "{driver}");
        }
        assert!(!is_internal(&device("ppp")));
    }
}
