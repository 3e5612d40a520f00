//! A blocking rtnetlink socket that keeps the kernel's reason for each refusal.

use std::io;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer, NetlinkMessage,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::LinkMessage;
use netlink_packet_route::tc::{TcAttribute, TcHandle, TcHeader, TcMessage};
use netlink_sys::protocols::NETLINK_ROUTE;

use crate::reply::Value;
use crate::{Error, Refusal};

/// The kernel sends dumps in datagrams of at most 32 KiB.
const RECEIVE_BYTES: usize = 64 * 1024;
/// An acknowledgement begins with the error number and the request's header.
const ACK_BYTES: usize = 20;
const NLMSGERR_ATTR_MSG: u16 = 1;
const LINK_HEADER_BYTES: usize = 16;
const IFLA_IFNAME: u16 = 3;
/// The flags of a request that reads, changes or deletes an existing object.
pub(crate) const NO_FLAGS: u16 = 0;

/// The payloads of the replies, or the kernel's refusal.
pub(crate) type Answer = Result<Vec<Vec<u8>>, Refusal>;

pub(crate) struct Socket {
    socket: netlink_sys::Socket,
    sequence: u32,
}

impl Socket {
    pub(crate) fn open() -> io::Result<Socket> {
        let mut socket = netlink_sys::Socket::new(NETLINK_ROUTE)?;
        socket.bind_auto()?;
        socket.set_ext_ack(true)?;
        socket.set_cap_ack(true)?;
        Ok(Socket { socket, sequence: 0 })
    }

    pub(crate) fn request(&mut self, message: RouteNetlinkMessage, flags: u16) -> io::Result<Answer> {
        self.exchange(message, flags | NLM_F_ACK)
    }

    pub(crate) fn dump(&mut self, message: RouteNetlinkMessage) -> Result<Vec<Vec<u8>>, Error> {
        self.exchange(message, NLM_F_DUMP)?.map_err(|refusal| refusal.during("read the tc configuration"))
    }

    /// Returns the interface's name for an error message, or a placeholder.
    pub(crate) fn interface_name(&mut self, ifindex: u32) -> String {
        let mut link = LinkMessage::default();
        link.header.index = ifindex;
        let replies = self.request(RouteNetlinkMessage::GetLink(link), NO_FLAGS).ok().and_then(Result::ok);
        let name = |reply: &Vec<u8>| Some(Value(reply.get(LINK_HEADER_BYTES..)?).get(IFLA_IFNAME)?.text());
        replies.iter().flatten().find_map(name).unwrap_or_else(|| "INTERFACE".to_owned())
    }

    fn exchange(&mut self, message: RouteNetlinkMessage, flags: u16) -> io::Result<Answer> {
        self.send(message, flags)?;
        let mut replies = Vec::new();
        let mut datagram = Vec::with_capacity(RECEIVE_BYTES);
        loop {
            datagram.clear();
            self.socket.recv(&mut datagram, 0)?;
            let mut rest = datagram.as_slice();
            while !rest.is_empty() {
                let reply = NetlinkBuffer::new_checked(rest).map_err(io::Error::other)?;
                let padded_length = (reply.length() as usize).next_multiple_of(4);
                rest = rest.get(padded_length..).unwrap_or_default();
                // Skip the remaining replies to an earlier request.
                if reply.sequence_number() != self.sequence {
                    continue;
                }
                if matches!(reply.message_type(), NLMSG_ERROR | NLMSG_DONE) {
                    return match refusal(reply.payload()) {
                        Some(refusal) => Ok(Err(refusal)),
                        None => Ok(Ok(replies)),
                    };
                }
                replies.push(reply.payload().to_vec());
            }
        }
    }

    fn send(&mut self, message: RouteNetlinkMessage, flags: u16) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut request = NetlinkMessage::from(message);
        request.header.flags = flags | NLM_F_REQUEST;
        request.header.sequence_number = self.sequence;
        request.finalize();
        let mut bytes = vec![0; request.buffer_len()];
        request.serialize(&mut bytes);
        self.socket.send(&bytes, 0).map(drop)
    }
}

/// Returns `None` if the acknowledgement reports success.
fn refusal(acknowledgement: &[u8]) -> Option<Refusal> {
    let code = Value(acknowledgement).u32_at(0)?.cast_signed();
    if code >= 0 {
        return None;
    }
    let reason = acknowledgement.get(ACK_BYTES..).and_then(|rest| Value(rest).get(NLMSGERR_ATTR_MSG));
    Some(Refusal { errno: code.saturating_neg(), reason: reason.map(Value::text) })
}

pub(crate) fn message(
    ifindex: u32,
    parent: TcHandle,
    handle: TcHandle,
    attributes: Vec<TcAttribute>,
) -> TcMessage {
    let header = TcHeader { index: ifindex.cast_signed(), parent, handle, ..TcHeader::default() };
    TcMessage::from_parts(header, attributes)
}
