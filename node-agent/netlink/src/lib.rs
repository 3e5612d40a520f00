//! A blocking netlink client for any protocol, which keeps the kernel's reason for each refusal.
//!
//! The functions open a socket for one request, in the calling thread's network namespace. A [`Socket`] stays in the namespace
//! in which it was opened.

mod refusal;
mod reply;
mod socket;

use std::io;

use netlink_packet_core::{NetlinkDeserializable, NetlinkSerializable};

pub use netlink_sys::protocols::{NETLINK_NETFILTER, NETLINK_ROUTE, NETLINK_SOCK_DIAG};
pub use refusal::Refusal;
pub use reply::Reply;
pub use socket::{Answer, NO_FLAGS, Socket};

/// Returns the one object that a request names.
pub fn get<Message: NetlinkSerializable + NetlinkDeserializable>(
    protocol: isize,
    request: Message,
) -> io::Result<Message> {
    let replies = Socket::open(protocol)?.request(request, NO_FLAGS)??;
    replies.first().ok_or(io::ErrorKind::InvalidData)?.parse()
}

/// Calls `visit` with all objects of a kind, except those that the library cannot parse.
pub fn dump<Message: NetlinkSerializable + NetlinkDeserializable>(
    protocol: isize,
    request: Message,
    mut visit: impl FnMut(Message),
) -> io::Result<()> {
    let answer = Socket::open(protocol)?.dump(request, |reply| {
        if let Ok(object) = reply.parse() {
            visit(object);
        }
    })?;
    answer.map_err(io::Error::from)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use netlink_packet_route::RouteNetlinkMessage;
    use netlink_packet_route::link::LinkMessage;

    use super::*;

    const LOOPBACK: u32 = 1;
    const UNUSED_INDEX: u32 = 1 << 30;

    fn get_link(ifindex: u32) -> RouteNetlinkMessage {
        let mut link = LinkMessage::default();
        link.header.index = ifindex;
        RouteNetlinkMessage::GetLink(link)
    }

    #[test]
    fn get_returns_the_object_or_the_error_number() {
        let loopback = get(NETLINK_ROUTE, get_link(LOOPBACK)).unwrap();
        assert_matches!(loopback, RouteNetlinkMessage::NewLink(link) if link.header.index == LOOPBACK);
        let error = get(NETLINK_ROUTE, get_link(UNUSED_INDEX)).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::ENODEV));
    }

    #[test]
    fn dump_visits_the_objects() {
        let mut indexes = Vec::new();
        let visit = |message: RouteNetlinkMessage| {
            if let RouteNetlinkMessage::NewLink(link) = message {
                indexes.push(link.header.index);
            }
        };
        dump(NETLINK_ROUTE, get_link(0), visit).unwrap();
        assert!(indexes.contains(&LOOPBACK), "{indexes:?}");
    }

    #[test]
    fn a_socket_stays_usable_after_a_refusal() {
        let mut socket = Socket::open(NETLINK_ROUTE).unwrap();
        let refusal = socket.request(get_link(UNUSED_INDEX), NO_FLAGS).unwrap().unwrap_err();
        assert_eq!(refusal.errno, libc::ENODEV);
        let replies = socket.request(get_link(LOOPBACK), NO_FLAGS).unwrap().unwrap();
        assert_eq!(replies.len(), 1);
    }
}
