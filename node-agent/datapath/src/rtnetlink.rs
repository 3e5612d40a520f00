//! Sends blocking rtnetlink requests and returns the kernel's error text (extended ack).

use std::io;

use netlink_packet_core::{NLM_F_ACK, NetlinkMessage, NetlinkPayload, NlasIterator};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_sys::protocols::NETLINK_ROUTE;

use crate::netlink::{self, HEADER};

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

/// Like [`request`], with additional `NLM_F_` flags.
pub fn request_with(request: RouteNetlinkMessage, flags: u16) -> io::Result<Reply> {
    let (reply, _) = netlink::send(NETLINK_ROUTE, request, NLM_F_ACK | flags)?.recv_from_full()?;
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
    let mut objects = Vec::new();
    netlink::dump(NETLINK_ROUTE, request, |object| objects.push(object))?;
    Ok(objects)
}

fn error_text(echo: &[u8]) -> Option<String> {
    let mut attributes = NlasIterator::new(echo.get(HEADER..)?).map_while(Result::ok);
    let text = attributes.find(|attribute| attribute.kind() == ERROR_TEXT)?;
    Some(String::from_utf8_lossy(text.value()).trim_end_matches(['\0', '\n', '.']).to_owned())
}
