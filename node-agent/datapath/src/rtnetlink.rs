//! Sends blocking rtnetlink requests and returns the kernel's error text (extended ack).

use std::io;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload, NlasIterator,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_sys::{Socket, SocketAddr, protocols::NETLINK_ROUTE};

/// Length of `struct nlmsghdr`, which an error echoes in front of its attributes.
const HEADER: usize = 16;
/// `NLMSGERR_ATTR_MSG`.
const ERROR_TEXT: u16 = 1;

pub enum Reply {
    Message(RouteNetlinkMessage),
    Ack,
    Error { source: io::Error, text: Option<String> },
}

/// Sends one request and returns the first reply.
pub fn request(request: RouteNetlinkMessage) -> io::Result<Reply> {
    request_with(request, 0)
}

/// The same with more `NLM_F_` flags.
pub fn request_with(request: RouteNetlinkMessage, flags: u16) -> io::Result<Reply> {
    let (reply, _) = send(request, NLM_F_ACK | flags)?.recv_from_full()?;
    match NetlinkMessage::deserialize(&reply).map_err(io::Error::other)?.payload {
        NetlinkPayload::InnerMessage(message) => Ok(Reply::Message(message)),
        NetlinkPayload::Error(error) if error.code.is_none() => Ok(Reply::Ack),
        NetlinkPayload::Error(error) => {
            Ok(Reply::Error { source: error.to_io(), text: error_text(&error.header) })
        }
        other => Err(io::Error::other(format!("unexpected netlink reply: {other:?}"))),
    }
}

/// Returns all objects of a kind, except those that the library cannot parse.
pub fn dump(request: RouteNetlinkMessage) -> io::Result<Vec<RouteNetlinkMessage>> {
    let (socket, mut objects) = (send(request, NLM_F_DUMP)?, Vec::new());
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = &datagram[..];
        while let Some(length) = rest.first_chunk().map(|length| u32::from_ne_bytes(*length) as usize) {
            match NetlinkMessage::deserialize(rest).map(|message| message.payload) {
                Ok(NetlinkPayload::InnerMessage(object)) => objects.push(object),
                Ok(NetlinkPayload::Done(_)) => return Ok(objects),
                Ok(NetlinkPayload::Error(error)) => return Err(error.to_io()),
                _ => {}
            }
            rest = rest.get(length.max(HEADER).next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

fn send(request: RouteNetlinkMessage, flags: u16) -> io::Result<Socket> {
    let mut message = NetlinkMessage::from(request);
    message.header.flags = NLM_F_REQUEST | flags;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);

    let mut socket = Socket::new(NETLINK_ROUTE)?;
    socket.set_ext_ack(true)?;
    // An error then echoes only the request's header.
    socket.set_cap_ack(true)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    socket.send(&bytes, 0)?;
    Ok(socket)
}

fn error_text(echo: &[u8]) -> Option<String> {
    let mut attributes = NlasIterator::new(echo.get(HEADER..)?).map_while(Result::ok);
    let text = attributes.find(|attribute| attribute.kind() == ERROR_TEXT)?;
    Some(String::from_utf8_lossy(text.value()).trim_end_matches(['\0', '\n', '.']).to_owned())
}
