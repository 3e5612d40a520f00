//! Lists the qdiscs of all interfaces.

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::tc::{TcHandle, TcMessage};
use sluice_netlink::Socket;

use crate::reply::Object;
use crate::request::dump;
use crate::{Error, HANDLE};

pub(crate) struct Qdisc {
    pub ifindex: u32,
    pub parent: TcHandle,
    /// The kernel's default qdiscs have the handle 0. Every qdisc that a program adds has another one.
    pub handle: u16,
    pub kind: String,
    pub options: Vec<u8>,
}

impl Qdisc {
    pub(crate) fn is_own_root(&self) -> bool {
        self.parent == TcHandle::ROOT && self.handle == HANDLE && self.kind == "htb"
    }

    /// Whether the kernel has added this qdisc by itself.
    pub(crate) fn is_default(&self) -> bool {
        self.handle == 0
    }

    /// Whether this is the clsact or ingress qdisc, which holds filters and queues nothing.
    pub(crate) fn is_ingress(&self) -> bool {
        self.parent == TcHandle::INGRESS
    }
}

pub(crate) fn all(socket: &mut Socket) -> Result<Vec<Qdisc>, Error> {
    let replies = dump(socket, RouteNetlinkMessage::GetQueueDiscipline(TcMessage::default()))?;
    let qdisc = |Object { header, kind, options }: Object<'_>| Qdisc {
        ifindex: header.index.cast_unsigned(),
        parent: header.parent,
        handle: header.handle.major,
        kind,
        options: options.0.to_vec(),
    };
    Ok(replies.iter().filter_map(|reply| Object::parse(reply.payload())).map(qdisc).collect())
}

pub(crate) fn of_interface(socket: &mut Socket, ifindex: u32) -> Result<Vec<Qdisc>, Error> {
    let mut qdiscs = all(socket)?;
    qdiscs.retain(|qdisc| qdisc.ifindex == ifindex);
    Ok(qdiscs)
}
