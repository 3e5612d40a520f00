//! Gives an interface without an IPv4 address a placeholder from 127.0.0.0/8.
//!
//! Linux treats a loose `rp_filter` as a strict one on such an interface, and drops the packets whose source is routed elsewhere.
//! Any address ends that. The kernel never sends from this one and never answers ARP for it.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use futures::TryStreamExt;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteType};

use crate::vips::{OURS, is_ours};
use crate::{NetdevError, Netlink};

const PLACEHOLDER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 83, 0, 1));

impl Netlink {
    /// Ensures that each `wanted` interface has an IPv4 address, and removes the placeholders that are no longer needed.
    ///
    /// A placeholder stays while a route uses its interface, because Linux removes those routes with the last address.
    ///
    /// # Errors
    /// Returns the first failure, after it has tried every interface.
    pub async fn set_placeholders(&self, wanted: &BTreeSet<u32>) -> Result<(), NetdevError> {
        let messages: Vec<AddressMessage> = self.route.address().get().execute().try_collect().await?;
        let ipv4 = messages.into_iter().filter(|message| message.header.family == AddressFamily::Inet);
        let (placeholders, others): (Vec<_>, Vec<_>) = ipv4.partition(is_placeholder);
        let addressed: BTreeSet<u32> = others.iter().map(|message| message.header.index).collect();

        let mut missing = wanted - &addressed;
        let mut result = Ok(());
        for placeholder in placeholders {
            let index = placeholder.header.index;
            let is_still_wanted = missing.remove(&index);
            if is_still_wanted {
                continue;
            }
            // Removing the placeholder keeps the routes if the interface has another address, or has no routes.
            if addressed.contains(&index) || !self.has_ipv4_route(index).await? {
                let removed = self.route.address().del(placeholder).execute().await;
                result = result.and(NetdevError::unless_gone(removed));
            }
        }

        for index in missing {
            let mut request = self.route.address().add(index, PLACEHOLDER, 32).replace();
            request.message_mut().header.scope = AddressScope::Host;
            request.message_mut().attributes.push(AddressAttribute::Protocol(OURS));
            result = result.and(NetdevError::unless_gone(request.execute().await));
        }
        result
    }

    async fn has_ipv4_route(&self, index: u32) -> Result<bool, NetdevError> {
        let uses_interface = |attribute: &RouteAttribute| match attribute {
            RouteAttribute::Oif(interface) => *interface == index,
            RouteAttribute::MultiPath(hops) => hops.iter().any(|hop| hop.interface_index == index),
            _ => false,
        };
        let mut request = RouteMessage::default();
        request.header.address_family = AddressFamily::Inet;
        let mut dump = Box::pin(self.route.route().get(request).execute());
        let mut is_used = false;
        while let Some(route) = dump.try_next().await? {
            if route.header.kind == RouteType::Unicast && route.attributes.iter().any(uses_interface) {
                is_used = true;
            }
        }
        Ok(is_used)
    }
}

fn is_placeholder(message: &AddressMessage) -> bool {
    is_ours(message) && message.attributes.contains(&AddressAttribute::Local(PLACEHOLDER))
}
