//! Sends blocking requests of any netlink protocol, in the calling thread's network namespace.

use std::io;

use netlink_packet_core::{
    NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable,
};
use netlink_sys::{Socket, SocketAddr};

/// Length of `struct nlmsghdr`.
pub const HEADER: usize = 16;

/// Calls `visit` with all objects of a kind, except those that the library cannot parse.
pub fn dump<Message: NetlinkSerializable + NetlinkDeserializable>(
    protocol: isize,
    request: Message,
    mut visit: impl FnMut(Message),
) -> io::Result<()> {
    let socket = send(protocol, request, NLM_F_DUMP)?;
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = &datagram[..];
        while let Some(length) = rest.first_chunk().map(|length| u32::from_ne_bytes(*length) as usize) {
            match NetlinkMessage::deserialize(rest).map(|message| message.payload) {
                Ok(NetlinkPayload::InnerMessage(object)) => visit(object),
                Ok(NetlinkPayload::Done(_)) => return Ok(()),
                Ok(NetlinkPayload::Error(error)) => return Err(error.to_io()),
                _ => {}
            }
            // Messages are aligned to four bytes.
            rest = rest.get(length.max(HEADER).next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// Returns the one object that a request names.
pub fn get<Message: NetlinkSerializable + NetlinkDeserializable>(
    protocol: isize,
    request: Message,
) -> io::Result<Message> {
    let (datagram, _) = send(protocol, request, 0)?.recv_from_full()?;
    match NetlinkMessage::deserialize(&datagram).map(|message| message.payload) {
        Ok(NetlinkPayload::InnerMessage(object)) => Ok(object),
        Ok(NetlinkPayload::Error(error)) => Err(error.to_io()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Returns the socket on which the replies arrive.
pub fn send(protocol: isize, request: impl NetlinkSerializable, flags: u16) -> io::Result<Socket> {
    let mut message = NetlinkMessage::new(NetlinkHeader::default(), NetlinkPayload::InnerMessage(request));
    message.header.flags = NLM_F_REQUEST | flags;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);

    let mut socket = Socket::new(protocol)?;
    socket.set_ext_ack(true)?;
    // An error then echoes only the request's header.
    socket.set_cap_ack(true)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    socket.send(&bytes, 0)?;
    Ok(socket)
}
