//! Reads the forwarding databases, as `bridge fdb show` does.

use futures::TryStreamExt;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::neighbour::{NeighbourAttribute, NeighbourMessage};

use crate::{NetdevError, Netlink};

/// A unicast MAC address that a bridge reaches through a port, or that an interface accepts for a device such as a macvlan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FdbEntry {
    pub mac: [u8; 6],
    pub port: u32,
    /// `None` for an address that `port` itself accepts.
    pub bridge: Option<u32>,
    /// 0 if the bridge does not filter VLANs.
    pub vlan: u16,
}

impl Netlink {
    pub async fn fdb(&self) -> Result<Vec<FdbEntry>, NetdevError> {
        let dump = self.route.neighbours().get().set_address_family(AddressFamily::Bridge).execute();
        Ok(dump.try_filter_map(|message| std::future::ready(Ok(entry(message)))).try_collect().await?)
    }
}

fn entry(message: NeighbourMessage) -> Option<FdbEntry> {
    let mut entry = FdbEntry { port: message.header.ifindex, ..FdbEntry::default() };
    for attribute in message.attributes {
        match attribute {
            NeighbourAttribute::LinkLayerAddress(mac) => entry.mac = mac.try_into().ok()?,
            NeighbourAttribute::Controller(bridge) => entry.bridge = Some(bridge),
            NeighbourAttribute::Vlan(vlan) => entry.vlan = vlan,
            // A VXLAN device lists the hosts behind other tunnel endpoints.
            NeighbourAttribute::Destination(_) => return None,
            _ => {}
        }
    }
    let is_multicast = entry.mac[0] & 1 != 0;
    if is_multicast { None } else { Some(entry) }
}
