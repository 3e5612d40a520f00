//! Manages routes in the main table that lead a VIP to the loopback interface without making it a local address.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use futures::TryStreamExt;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteType};

use super::{VipRoutes, message};
use crate::NetdevError;

const LOOPBACK: u32 = 1;
/// Any other host route to the VIP takes precedence.
const METRIC: u32 = u32::MAX;

impl VipRoutes {
    /// Adds and removes routes until exactly the `wanted` VIPs have one.
    pub async fn route_to_loopback(&self, wanted: &BTreeSet<Ipv4Addr>) -> Result<(), NetdevError> {
        let dump = self.handle.route().get(any_route()).execute();
        let routes: Vec<RouteMessage> = dump.try_collect().await?;
        let present: BTreeSet<Ipv4Addr> = routes.iter().filter_map(destination).collect();
        for vip in present.difference(wanted) {
            NetdevError::unless_gone(self.handle.route().del(route(*vip)).execute().await)?;
        }
        for vip in wanted.difference(&present) {
            self.handle.route().add(route(*vip)).execute().await?;
        }
        Ok(())
    }
}

fn any_route() -> RouteMessage {
    let mut route = message(AddressFamily::Inet, None);
    route.header.kind = RouteType::Unicast;
    route.attributes.push(RouteAttribute::Oif(LOOPBACK));
    route
}

fn route(vip: Ipv4Addr) -> RouteMessage {
    let mut route = any_route();
    route.header.table = RouteHeader::RT_TABLE_MAIN;
    route.header.destination_prefix_length = 32;
    route.attributes.push(RouteAttribute::Destination(IpAddr::V4(vip).into()));
    route.attributes.push(RouteAttribute::Priority(METRIC));
    route
}

fn destination(route: &RouteMessage) -> Option<Ipv4Addr> {
    route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Destination(RouteAddress::Inet(vip)) => Some(*vip),
        _ => None,
    })
}
