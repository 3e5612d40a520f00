//! Nexthop objects and groups (`ip nexthop`, linux/nexthop.h), which the rtnetlink crate does not decode.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use futures::StreamExt;
use futures::channel::mpsc::UnboundedReceiver;
use rtnetlink::MulticastGroup;
use rtnetlink::packet_core::{
    DecodeError, NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage,
    NetlinkPayload, NetlinkSerializable, NlasIterator, parse_ip, parse_u32,
};
use rtnetlink::proto::{Connection, ConnectionHandle, new_connection};
use rtnetlink::sys::protocols::NETLINK_ROUTE;
use rtnetlink::sys::{AsyncSocket, SocketAddr};
use tokio::task::AbortHandle;

use crate::{NetdevError, Netlink};

const RTM_GETNEXTHOP: u16 = 106;
const NHA_ID: u16 = 1;
const NHA_GROUP: u16 = 2;
const NHA_OIF: u16 = 5;
const NHA_GATEWAY: u16 = 6;
/// Size of `struct nhmsg`, which precedes the attributes.
const HEADER_BYTES: usize = 8;
/// Size of `struct nexthop_grp`, which starts with the member's id.
const MEMBER_BYTES: usize = 8;

/// One nexthop object. Serialized, it is the request to dump all of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Nexthop {
    id: u32,
    interface: Option<u32>,
    gateway: Option<IpAddr>,
    /// The ids of a group's members. Groups cannot be nested.
    members: Vec<u32>,
}

/// All nexthop objects, by id.
pub(crate) struct Nexthops(BTreeMap<u32, Nexthop>);

pub(crate) type Notifications = UnboundedReceiver<(NetlinkMessage<Nexthop>, SocketAddr)>;

impl Nexthops {
    /// Returns the interface of a nexthop, or the interfaces of a group's members.
    pub fn interfaces(&self, id: u32) -> Vec<u32> {
        self.with_members(id).filter_map(|nexthop| nexthop.interface).collect()
    }

    /// Returns the gateway of a nexthop, or the gateways of a group's members.
    pub fn gateways(&self, id: u32) -> Vec<IpAddr> {
        self.with_members(id).filter_map(|nexthop| nexthop.gateway).collect()
    }

    fn with_members(&self, id: u32) -> impl Iterator<Item = &Nexthop> {
        let members = self.0.get(&id).into_iter().flat_map(|group| group.members.iter().copied());
        members.chain([id]).filter_map(|id| self.0.get(&id))
    }
}

impl Netlink {
    pub(crate) async fn nexthops(&self) -> Result<Nexthops, NetdevError> {
        let mut request =
            NetlinkMessage::new(NetlinkHeader::default(), NetlinkPayload::InnerMessage(Nexthop::default()));
        request.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        let replies = self.nexthop.request(request, SocketAddr::new(0, 0));
        let mut replies = replies.map_err(|_| rtnetlink::Error::RequestFailed)?;
        let mut by_id = BTreeMap::new();
        while let Some(reply) = replies.next().await {
            match reply.payload {
                NetlinkPayload::InnerMessage(nexthop) => {
                    by_id.insert(nexthop.id, nexthop);
                }
                NetlinkPayload::Error(error) => return Err(rtnetlink::Error::NetlinkError(error).into()),
                _ => {}
            }
        }
        Ok(Nexthops(by_id))
    }
}

/// Opens a socket for dumps and spawns the task that drives it.
pub(crate) fn open() -> io::Result<(AbortHandle, ConnectionHandle<Nexthop>)> {
    let (connection, handle, _) = new_connection(NETLINK_ROUTE)?;
    Ok((tokio::spawn(connection).abort_handle(), handle))
}

/// Subscribes to changes of nexthop objects, which can move a route without a route notification.
pub(crate) fn subscribe() -> io::Result<(AbortHandle, Notifications)> {
    let (mut connection, _, notifications): (Connection<Nexthop>, _, _) = new_connection(NETLINK_ROUTE)?;
    // The mask has one bit for each multicast group, and group numbers start at 1.
    let groups = 1 << (MulticastGroup::Nexthop as u32 - 1);
    connection.socket_mut().socket_mut().bind(&SocketAddr::new(0, groups))?;
    Ok((tokio::spawn(connection).abort_handle(), notifications))
}

impl NetlinkSerializable for Nexthop {
    fn message_type(&self) -> u16 {
        RTM_GETNEXTHOP
    }

    fn buffer_len(&self) -> usize {
        HEADER_BYTES
    }

    fn serialize(&self, buffer: &mut [u8]) {
        buffer.fill(0);
    }
}

impl NetlinkDeserializable for Nexthop {
    type Error = DecodeError;

    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> Result<Nexthop, DecodeError> {
        let mut nexthop = Nexthop::default();
        for attribute in NlasIterator::new(payload.get(HEADER_BYTES..).unwrap_or_default()) {
            let attribute = attribute?;
            match attribute.kind() {
                NHA_ID => nexthop.id = parse_u32(attribute.value())?,
                NHA_OIF => nexthop.interface = Some(parse_u32(attribute.value())?),
                NHA_GATEWAY => nexthop.gateway = parse_ip(attribute.value()).ok(),
                NHA_GROUP => {
                    let (members, _) = attribute.value().as_chunks::<MEMBER_BYTES>();
                    nexthop.members =
                        members.iter().map(|member| parse_u32(&member[..4])).collect::<Result<_, _>>()?;
                }
                _ => {}
            }
        }
        Ok(nexthop)
    }
}
