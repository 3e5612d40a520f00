//! The node's addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::TryStreamExt;
use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope};

use crate::{NetdevError, Netlink, vips};

/// One address on one interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeAddr {
    pub index: u32,
    pub address: IpAddr,
    /// Reachable from beyond the link.
    pub global: bool,
    pub prefix_length: u8,
    /// The address is a VIP that Sluice added.
    pub vip: bool,
}

pub(crate) struct AddressSets {
    /// The result of [`Netlink::addresses`].
    pub all: BTreeSet<NodeAddr>,
    /// The global addresses that are not preferred.
    pub unpreferred: BTreeSet<NodeAddr>,
}

impl NodeAddr {
    /// Whether the address has no subnet: its prefix is a /32 or a /128.
    pub fn is_single(&self) -> bool {
        self.prefix_length == vips::host_prefix_length(self.address)
    }
}

impl Netlink {
    /// Returns all addresses except 127.0.0.0/8 and ::1.
    pub async fn addresses(&self) -> Result<BTreeSet<NodeAddr>, NetdevError> {
        Ok(self.address_sets().await?.all)
    }

    pub(crate) async fn address_sets(&self) -> Result<AddressSets, NetdevError> {
        let messages: Vec<AddressMessage> = self.route.address().get().execute().try_collect().await?;
        let all = messages.iter().filter_map(node_address).filter(|local| !local.address.is_loopback());
        let unpreferred = messages.iter().filter(|message| !is_preferred(message)).filter_map(node_address);
        Ok(AddressSets {
            all: all.collect(),
            unpreferred: unpreferred.filter(|local| local.global).collect(),
        })
    }
}

/// An address is preferred once it has passed duplicate address detection, and until it is deprecated (RFC 4862).
fn is_preferred(message: &AddressMessage) -> bool {
    let flags =
        AddressHeaderFlags::Deprecated | AddressHeaderFlags::Tentative | AddressHeaderFlags::Dadfailed;
    !message.header.flags.intersects(flags)
}

pub(crate) fn node_address(message: &AddressMessage) -> Option<NodeAddr> {
    // IFA_LOCAL is the local end of a point-to-point address. IPv6 addresses usually have only IFA_ADDRESS.
    let local = message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Local(address) => Some(*address),
        _ => None,
    });
    let address = local.or_else(|| {
        message.attributes.iter().find_map(|attribute| match attribute {
            AddressAttribute::Address(address) => Some(*address),
            _ => None,
        })
    })?;
    Some(NodeAddr {
        index: message.header.index,
        address,
        global: message.header.scope == AddressScope::Universe,
        prefix_length: message.header.prefix_len,
        vip: vips::is_ours(message),
    })
}
