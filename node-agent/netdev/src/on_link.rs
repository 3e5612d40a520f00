//! Finds the IPv6 prefixes that routes declare as on-link.
//!
//! An IPv6 address implies no subnet (RFC 5942). DHCPv6 assigns a /128, and a router advertisement adds the route.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use futures::TryStreamExt;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteType};

use crate::{NetdevError, Netlink, Nic, NodeAddr};

/// Shorter prefixes are pieces of a default route.
const MIN_PREFIX_LENGTH: u8 = 8;

/// A prefix that an interface reaches without a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OnLinkPrefix {
    pub index: u32,
    pub network: Ipv6Addr,
    pub prefix_length: u8,
}

impl Netlink {
    /// Returns the on-link IPv6 prefixes. It dumps the routing table, which can be long, only if an Ethernet interface has a /128.
    pub(crate) async fn on_link_prefixes(
        &self,
        nics: &[Nic],
        addresses: &BTreeSet<NodeAddr>,
    ) -> Result<BTreeSet<OnLinkPrefix>, NetdevError> {
        let is_ethernet = |nic: &Nic| !nic.without_ethernet && nic.driver.as_deref() != Some("dummy");
        let mut single =
            addresses.iter().filter(|local| local.address.is_ipv6() && local.is_single() && !local.vip);
        let has_single_on_ethernet =
            single.any(|local| nics.iter().any(|nic| nic.index == local.index && is_ethernet(nic)));
        if !has_single_on_ethernet {
            return Ok(BTreeSet::new());
        }

        let mut request = RouteMessage::default();
        request.header.address_family = AddressFamily::Inet6;
        let mut dump = Box::pin(self.route.route().get(request).execute());
        let mut prefixes = BTreeSet::new();
        while let Some(route) = dump.try_next().await? {
            if let Some(prefix) = on_link_prefix(&route) {
                prefixes.insert(prefix);
            }
        }
        Ok(prefixes)
    }
}

fn on_link_prefix(route: &RouteMessage) -> Option<OnLinkPrefix> {
    let mut index = None;
    let mut network = None;
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Oif(interface) => index = Some(*interface),
            RouteAttribute::Destination(RouteAddress::Inet6(address)) => network = Some(*address),
            RouteAttribute::Gateway(_) | RouteAttribute::Via(_) => return None,
            _ => {}
        }
    }
    let prefix_length = route.header.destination_prefix_length;
    let is_subnet = route.header.kind == RouteType::Unicast
        && route.header.table == RouteHeader::RT_TABLE_MAIN
        && (MIN_PREFIX_LENGTH..128).contains(&prefix_length);
    if !is_subnet {
        return None;
    }
    Some(OnLinkPrefix { index: index?, network: network?, prefix_length })
}
