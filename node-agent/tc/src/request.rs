//! Builds requests to tc, and reads its objects.

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::LinkMessage;
use netlink_packet_route::tc::{TcAttribute, TcHandle, TcHeader, TcMessage};
use sluice_netlink::{NO_FLAGS, Reply, Socket};

use crate::Error;
use crate::reply::Value;

const LINK_HEADER_BYTES: usize = 16;
const IFLA_IFNAME: u16 = 3;

pub(crate) fn dump(socket: &mut Socket, request: RouteNetlinkMessage) -> Result<Vec<Reply>, Error> {
    let mut replies = Vec::new();
    let answer = socket.dump(request, |reply| replies.push(reply))?;
    answer.map_err(|refusal| Error::refused("read the tc configuration", refusal))?;
    Ok(replies)
}

/// Returns the interface's name for an error message, or a placeholder.
pub(crate) fn interface_name(socket: &mut Socket, ifindex: u32) -> String {
    let mut link = LinkMessage::default();
    link.header.index = ifindex;
    let replies = socket.request(RouteNetlinkMessage::GetLink(link), NO_FLAGS).ok().and_then(Result::ok);
    let name =
        |reply: &Reply| Some(Value(reply.payload().get(LINK_HEADER_BYTES..)?).get(IFLA_IFNAME)?.text());
    replies.iter().flatten().find_map(name).unwrap_or_else(|| "INTERFACE".to_owned())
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
