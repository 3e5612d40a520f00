//! Manages the blackhole routes that a routing daemon exports for VIPs.
//!
//! No routing rule refers to their table, so they do not affect forwarding.

mod loopback;

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::TryStreamExt;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteType,
};
use rtnetlink::Handle;
use rtnetlink::sys::AsyncSocket;
use tokio::task::AbortHandle;

use crate::NetdevError;
use crate::vips::{PROTOCOL, host_prefix_length};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VipRoute {
    pub table: u32,
    pub vip: IpAddr,
}

/// A route socket with strict checking, on which the kernel filters dumps by table and protocol.
pub struct VipRoutes {
    handle: Handle,
    task: AbortHandle,
}

impl VipRoutes {
    /// Opens the socket. It must be called in a tokio runtime.
    pub fn open() -> Result<VipRoutes, NetdevError> {
        let (mut connection, handle, _) = rtnetlink::new_connection()?;
        connection.socket_mut().socket_mut().set_netlink_get_strict_chk(true)?;
        Ok(VipRoutes { handle, task: tokio::spawn(connection).abort_handle() })
    }

    /// Lists Sluice's routes in one table, or in all tables. For all tables, the kernel walks every route of the node.
    pub async fn list(&self, table: Option<u32>) -> Result<BTreeSet<VipRoute>, NetdevError> {
        let mut routes = BTreeSet::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let dump = self.handle.route().get(message(family, table)).execute();
            let collect = dump.try_for_each(|route| {
                routes.extend(VipRoute::parse(&route));
                std::future::ready(Ok(()))
            });
            // A table does not exist before its first route.
            NetdevError::unless_gone(collect.await)?;
        }
        // A kernel without IPv6 answers that dump with the unfiltered routes of other families.
        routes.retain(|route| table.is_none_or(|table| route.table == table));
        Ok(routes)
    }

    /// Adds a route. It fails if the table has someone else's route to the VIP.
    pub async fn add(&self, route: VipRoute) -> Result<(), NetdevError> {
        Ok(self.handle.route().add(route.message()).execute().await?)
    }

    pub async fn remove(&self, route: VipRoute) -> Result<(), NetdevError> {
        NetdevError::unless_gone(self.handle.route().del(route.message()).execute().await)
    }

    /// Removes Sluice's routes from every table except `kept`.
    pub async fn clear(&self, kept: Option<u32>) -> Result<(), NetdevError> {
        for route in self.list(None).await?.into_iter().filter(|route| Some(route.table) != kept) {
            self.remove(route).await?;
        }
        Ok(())
    }
}

impl Drop for VipRoutes {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl VipRoute {
    /// Returns `None` for a route that is not Sluice's.
    pub(crate) fn parse(message: &RouteMessage) -> Option<VipRoute> {
        let header = &message.header;
        let is_ours = u8::from(header.protocol) == PROTOCOL
            && header.kind == RouteType::BlackHole
            && header.table != RouteHeader::RT_TABLE_MAIN;
        if !is_ours {
            return None;
        }

        let mut table = u32::from(header.table);
        let mut vip = None;
        for attribute in &message.attributes {
            match attribute {
                RouteAttribute::Table(number) => table = *number,
                RouteAttribute::Destination(RouteAddress::Inet(address)) => vip = Some(IpAddr::V4(*address)),
                RouteAttribute::Destination(RouteAddress::Inet6(address)) => vip = Some(IpAddr::V6(*address)),
                _ => {}
            }
        }
        let vip = vip?;
        if header.destination_prefix_length != host_prefix_length(vip) {
            return None;
        }
        Some(VipRoute { table, vip })
    }

    fn message(self) -> RouteMessage {
        let family = if self.vip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
        let mut message = message(family, Some(self.table));
        message.header.destination_prefix_length = host_prefix_length(self.vip);
        message.attributes.push(RouteAttribute::Destination(self.vip.into()));
        message
    }
}

fn message(family: AddressFamily, table: Option<u32>) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = family;
    message.header.protocol = RouteProtocol::from(PROTOCOL);
    message.header.kind = RouteType::BlackHole;
    if let Some(table) = table {
        message.attributes.push(RouteAttribute::Table(table));
    }
    message
}
