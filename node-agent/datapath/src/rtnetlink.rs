//! Sends blocking rtnetlink requests and returns the kernel's error text (extended ack).

use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload, NlasIterator};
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
    let mut message = NetlinkMessage::from(request);
    message.header.flags = NLM_F_REQUEST | NLM_F_ACK;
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
    let (reply, _) = socket.recv_from_full()?;
    match NetlinkMessage::deserialize(&reply).map_err(io::Error::other)?.payload {
        NetlinkPayload::InnerMessage(message) => Ok(Reply::Message(message)),
        NetlinkPayload::Error(error) if error.code.is_none() => Ok(Reply::Ack),
        NetlinkPayload::Error(error) => {
            Ok(Reply::Error { source: error.to_io(), text: error_text(&error.header) })
        }
        other => Err(io::Error::other(format!("unexpected netlink reply: {other:?}"))),
    }
}

fn error_text(echo: &[u8]) -> Option<String> {
    let mut attributes = NlasIterator::new(echo.get(HEADER..)?).map_while(Result::ok);
    let text = attributes.find(|attribute| attribute.kind() == ERROR_TEXT)?;
    Some(String::from_utf8_lossy(text.value()).trim_end_matches(['\0', '\n', '.']).to_owned())
}
