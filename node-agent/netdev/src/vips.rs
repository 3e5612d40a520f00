//! Holds VIPs on the loopback of backend nodes, so that decapsulated packets are delivered locally.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::TryStreamExt;
use netlink_packet_route::address::{
    AddressAttribute, AddressFlags, AddressMessage, AddressProtocol, AddressScope, CacheInfo,
};

use crate::{NetdevError, Netlink};

/// The loopback is the first device of every namespace.
pub(crate) const LOOPBACK: u32 = 1;
/// Marks Sluice's addresses and routes, so that a restarted agent recognizes them. Addresses have a protocol since Linux 5.18.
pub(crate) const PROTOCOL: u8 = 83;
pub(crate) const OURS: AddressProtocol = AddressProtocol::Other(PROTOCOL);

impl Netlink {
    /// Makes `wanted` the VIPs on the loopback. An address that someone else put there stays and counts as present.
    ///
    /// The kernel does not choose these VIPs as source addresses: IPv4 VIPs have host scope, and IPv6 VIPs are deprecated.
    /// Returns the VIPs that it had to add.
    ///
    /// # Errors
    /// Returns the first failure, after it has tried every address.
    pub async fn set_vips(&self, wanted: &BTreeSet<IpAddr>) -> Result<BTreeSet<IpAddr>, NetdevError> {
        let mut missing = wanted.clone();
        let mut result = Ok(());
        for (address, message) in self.on_loopback().await? {
            if wanted.contains(&address) {
                missing.remove(&address);
            } else if is_ours(&message) {
                let removed = self.route.address().del(message).execute().await;
                result = result.and(NetdevError::unless_gone(removed));
            }
        }
        for vip in &missing {
            result = result.and(self.add_vip(*vip).await);
        }
        result.map(|()| missing)
    }

    /// Returns the VIPs that Sluice put on the loopback.
    pub async fn vips(&self) -> Result<BTreeSet<IpAddr>, NetdevError> {
        let present = self.on_loopback().await?;
        Ok(present.into_iter().filter(|(_, message)| is_ours(message)).map(|(address, _)| address).collect())
    }

    async fn add_vip(&self, vip: IpAddr) -> Result<(), NetdevError> {
        let mut request = self.route.address().add(LOOPBACK, vip, host_prefix_length(vip)).replace();
        let message = request.message_mut();
        message.attributes.push(AddressAttribute::Protocol(OURS));
        if vip.is_ipv4() {
            message.header.scope = AddressScope::Host;
        } else {
            // The address is deprecated at once, and valid forever.
            let mut lifetimes = CacheInfo::default();
            lifetimes.ifa_preferred = 0;
            lifetimes.ifa_valid = u32::MAX;
            message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
            message
                .attributes
                .push(AddressAttribute::Flags(AddressFlags::Nodad | AddressFlags::Noprefixroute));
        }
        Ok(request.execute().await?)
    }

    async fn on_loopback(&self) -> Result<Vec<(IpAddr, AddressMessage)>, NetdevError> {
        let request = self.route.address().get().set_link_index_filter(LOOPBACK);
        let messages: Vec<AddressMessage> = request.execute().try_collect().await?;
        Ok(messages.into_iter().filter_map(|message| Some((address(&message)?, message))).collect())
    }
}

fn address(message: &AddressMessage) -> Option<IpAddr> {
    message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Address(address) => Some(*address),
        _ => None,
    })
}

pub(crate) fn host_prefix_length(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

pub(crate) fn is_ours(message: &AddressMessage) -> bool {
    message.attributes.contains(&AddressAttribute::Protocol(OURS))
}
