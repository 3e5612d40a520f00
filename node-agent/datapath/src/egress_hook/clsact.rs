//! Attaches an egress program as a tc filter, for kernels before 6.6, which have no tcx.
//!
//! The filter has priority 1. Among BPF filters of one priority the newest runs first, so it precedes those of a CNI.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::tc::{TcAttribute, TcBpfFlags, TcFilterBpfOption, TcHandle, TcMessage, TcOption};
use sluice_netlink::{NETLINK_ROUTE, NO_FLAGS, Refusal, Socket};

use super::role::Role;

const QDISC: TcHandle = TcHandle { major: 0xffff, minor: 0 };
const EGRESS: TcHandle = TcHandle { major: 0xffff, minor: 0xfff3 };
/// The priority in the high half, and the protocol in network order in the low half.
const PRIORITY_AND_PROTOCOL: u32 = 1 << 16 | (libc::ETH_P_ALL as u16).to_be() as u32;

/// Adds the role's filter, and a clsact qdisc if necessary. The qdisc is never removed, because other programs can share it.
pub fn add(role: Role, ifindex: u32, program: BorrowedFd<'_>) -> io::Result<()> {
    match qdisc_kind(ifindex)?.as_deref() {
        None => create(Message::NewQueueDiscipline(message(ifindex, TcHandle::CLSACT, QDISC, "clsact")))?,
        Some("clsact") => {}
        // An ingress qdisc would accept the filter, but run it on incoming packets.
        Some(_) => {
            return Err(io::Error::other(
                "the interface has an ingress qdisc: replace it with a clsact qdisc",
            ));
        }
    }
    remove(role, ifindex)?;
    create(new_filter(role, ifindex, program))
}

/// Replaces the program of the role's filter atomically. Fails if there is no such filter.
pub fn replace(role: Role, ifindex: u32, program: BorrowedFd<'_>) -> io::Result<()> {
    change(new_filter(role, ifindex, program), NLM_F_REPLACE)
}

fn new_filter(role: Role, ifindex: u32, program: BorrowedFd<'_>) -> Message {
    let options = [
        TcFilterBpfOption::ProgFd(program.as_raw_fd().cast_unsigned()),
        TcFilterBpfOption::ProgName(role.program.to_owned()),
        TcFilterBpfOption::Flags(TcBpfFlags::DirectAction),
    ];
    let mut filter = own_filter(role, ifindex);
    filter.attributes.push(TcAttribute::Options(options.map(TcOption::Bpf).into()));
    Message::NewTrafficFilter(filter)
}

/// Succeeds if the filter, its qdisc or its interface is already gone.
pub fn remove(role: Role, ifindex: u32) -> io::Result<()> {
    let request = Message::DelTrafficFilter(own_filter(role, ifindex));
    match Socket::open(NETLINK_ROUTE)?.request(request, NO_FLAGS)? {
        Err(refusal) if !matches!(refusal.errno, libc::ENOENT | libc::ENODEV | libc::EINVAL) => {
            Err(refusal.into())
        }
        _ => Ok(()),
    }
}

/// Returns how many egress filters run before the one with this program, or `None` if there is no such filter.
pub fn position(ifindex: u32, program_id: u32) -> io::Result<Option<usize>> {
    Ok(egress_filters(ifindex)?.position(|filter| program_of(&filter) == Some(program_id)))
}

/// Whether an egress filter runs an eBPF program, apart from the filters of these roles.
pub fn has_other_program(ifindex: u32, roles: &[Role]) -> io::Result<bool> {
    let is_own = |filter: &TcMessage| {
        filter.header.info == PRIORITY_AND_PROTOCOL
            && roles.iter().any(|role| filter.header.handle == TcHandle { major: 0, minor: role.handle })
    };
    let has_other = egress_filters(ifindex)?.any(|filter| program_of(&filter).is_some() && !is_own(&filter));
    // An ingress qdisc answers with its filters for incoming packets.
    Ok(has_other && qdisc_kind(ifindex)?.as_deref() == Some("clsact"))
}

fn egress_filters(ifindex: u32) -> io::Result<impl Iterator<Item = TcMessage>> {
    let mut request = TcMessage::with_index(ifindex.cast_signed());
    request.header.parent = EGRESS;
    Ok(dump(Message::GetTrafficFilter(request))?.into_iter().filter_map(|reply| match reply {
        // A message without a handle describes a priority.
        Message::NewTrafficFilter(filter) if filter.header.handle != TcHandle::UNSPEC => Some(filter),
        _ => None,
    }))
}

/// Returns `None` for classic BPF and for other classifiers.
fn program_of(filter: &TcMessage) -> Option<u32> {
    let mut options = filter.attributes.iter().flat_map(|attribute| match attribute {
        TcAttribute::Options(options) => &options[..],
        _ => &[],
    });
    options.find_map(|option| match option {
        TcOption::Bpf(TcFilterBpfOption::ProgId(id)) => Some(*id),
        _ => None,
    })
}

/// Returns the kind of the qdisc that holds the interface's filters.
fn qdisc_kind(ifindex: u32) -> io::Result<Option<String>> {
    let qdiscs = dump(Message::GetQueueDiscipline(TcMessage::default()))?;
    let mut attributes = qdiscs.into_iter().flat_map(|reply| match reply {
        Message::NewQueueDiscipline(qdisc)
            if (qdisc.header.index, qdisc.header.parent) == (ifindex.cast_signed(), TcHandle::CLSACT) =>
        {
            qdisc.attributes
        }
        _ => Vec::new(),
    });
    Ok(attributes.find_map(|attribute| match attribute {
        TcAttribute::Kind(kind) => Some(kind),
        _ => None,
    }))
}

fn own_filter(role: Role, ifindex: u32) -> TcMessage {
    let mut filter = message(ifindex, EGRESS, TcHandle { major: 0, minor: role.handle }, "bpf");
    filter.header.info = PRIORITY_AND_PROTOCOL;
    filter
}

fn message(ifindex: u32, parent: TcHandle, handle: TcHandle, kind: &str) -> TcMessage {
    let mut message = TcMessage::with_index(ifindex.cast_signed());
    message.header.parent = parent;
    message.header.handle = handle;
    message.attributes.push(TcAttribute::Kind(kind.to_owned()));
    message
}

fn create(request: Message) -> io::Result<()> {
    change(request, NLM_F_CREATE | NLM_F_EXCL)
}

/// The error has the kernel's own text, if there is one.
fn change(request: Message, flags: u16) -> io::Result<()> {
    match Socket::open(NETLINK_ROUTE)?.request(request, flags)? {
        Ok(_) => Ok(()),
        Err(Refusal { reason: Some(reason), .. }) => Err(io::Error::other(reason)),
        Err(refusal) => Err(refusal.into()),
    }
}

fn dump(request: Message) -> io::Result<Vec<Message>> {
    let mut objects = Vec::new();
    sluice_netlink::dump(NETLINK_ROUTE, request, |object| objects.push(object))?;
    Ok(objects)
}
