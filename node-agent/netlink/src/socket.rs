//! Sends a request, and reads the replies up to the end of the answer.

use std::io;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer, NetlinkHeader,
    NetlinkMessage, NetlinkPayload, NetlinkSerializable,
};
use netlink_sys::SocketAddr;

use crate::{Refusal, Reply};

/// The flags of a request that reads, changes or deletes an existing object.
pub const NO_FLAGS: u16 = 0;
/// The kernel sends dumps in datagrams of at most 32 KiB.
const RECEIVE_BYTES: usize = 64 * 1024;
const MESSAGE_ALIGNMENT: usize = 4;

/// The kernel's verdict on a request. The `io::Result` around it is that of the socket.
pub type Answer<T> = Result<T, Refusal>;

pub struct Socket {
    socket: netlink_sys::Socket,
    sequence: u32,
}

impl Socket {
    pub fn open(protocol: isize) -> io::Result<Socket> {
        let mut socket = netlink_sys::Socket::new(protocol)?;
        socket.set_ext_ack(true)?;
        // An error then echoes only the request's header.
        socket.set_cap_ack(true)?;
        socket.bind_auto()?;
        let kernel = SocketAddr::new(0, 0);
        socket.connect(&kernel)?;
        Ok(Socket { socket, sequence: 0 })
    }

    /// Sends a request with additional `NLM_F_` flags, and returns the replies.
    pub fn request(
        &mut self,
        request: impl NetlinkSerializable,
        flags: u16,
    ) -> io::Result<Answer<Vec<Reply>>> {
        self.send(request, flags | NLM_F_ACK)?;
        let mut replies = Vec::new();
        let answer = self.receive(|reply| replies.push(reply))?;
        Ok(answer.map(|()| replies))
    }

    /// Calls `visit` with all objects of a kind.
    pub fn dump(
        &mut self,
        request: impl NetlinkSerializable,
        visit: impl FnMut(Reply),
    ) -> io::Result<Answer<()>> {
        self.send(request, NLM_F_DUMP)?;
        self.receive(visit)
    }

    fn send(&mut self, request: impl NetlinkSerializable, flags: u16) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut message =
            NetlinkMessage::new(NetlinkHeader::default(), NetlinkPayload::InnerMessage(request));
        message.header.flags = flags | NLM_F_REQUEST;
        message.header.sequence_number = self.sequence;
        message.finalize();
        let mut bytes = vec![0; message.buffer_len()];
        message.serialize(&mut bytes);
        self.socket.send(&bytes, 0).map(drop)
    }

    fn receive(&self, mut visit: impl FnMut(Reply)) -> io::Result<Answer<()>> {
        let mut datagram = Vec::with_capacity(RECEIVE_BYTES);
        loop {
            datagram.clear();
            self.socket.recv(&mut datagram, 0)?;
            let mut rest = datagram.as_slice();
            while !rest.is_empty() {
                let message = NetlinkBuffer::new_checked(rest).map_err(io::Error::other)?;
                let length = message.length() as usize;
                let bytes = &rest[..length];
                rest = rest.get(length.next_multiple_of(MESSAGE_ALIGNMENT)..).unwrap_or_default();
                // Skip the remaining replies to an earlier request.
                if message.sequence_number() != self.sequence {
                    continue;
                }
                if matches!(message.message_type(), NLMSG_ERROR | NLMSG_DONE) {
                    let refusal = Refusal::parse(message.message_type(), message.payload());
                    return Ok(refusal.map_or(Ok(()), Err));
                }
                visit(Reply(bytes.to_vec()));
            }
        }
    }
}
