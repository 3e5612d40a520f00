//! Reads the ingress filters of an interface from the kernel.

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::tc::TcHandle;
use sluice_netlink::Socket;

use super::PARENT;
use super::cookie::Cookie;
use crate::reply::{Object, Value};
use crate::request::{dump, message};
use crate::{Counters, Error};

const TCA_FLOWER_ACT: u16 = 3;
const FIRST_ACTION: u16 = 1;
const TCA_ACT_STATS: u16 = 4;
const TCA_ACT_COOKIE: u16 = 6;
const TCA_STATS_BASIC: u16 = 1;
const TCA_STATS_PKT64: u16 = 8;
/// Offsets in `struct gnet_stats_basic`.
const BYTES_OFFSET: usize = 0;
const PACKETS_OFFSET: usize = 8;

/// A filter of any owner.
pub(super) struct Installed {
    pub priority: u16,
    pub protocol: u16,
    pub handle: TcHandle,
    /// `None` if the filter is not Sluice's.
    pub cookie: Option<Cookie>,
    pub counters: Counters,
}

/// Returns the ingress filters. The list is empty if the interface has no ingress qdisc or no longer exists.
pub(super) fn read(socket: &mut Socket, ifindex: u32) -> Result<Vec<Installed>, Error> {
    let request = message(ifindex, PARENT, TcHandle::UNSPEC, Vec::new());
    let replies = dump(socket, RouteNetlinkMessage::GetTrafficFilter(request))?;
    Ok(replies
        .iter()
        .filter_map(|reply| Object::parse(reply.payload()))
        .map(|object| parse(&object))
        .collect())
}

fn parse(object: &Object<'_>) -> Installed {
    let TcHandle { major: priority, minor: protocol } = object.header.info.into();
    let actions = if object.kind == "flower" { object.options.get(TCA_FLOWER_ACT) } else { None };
    let action = actions.and_then(|actions| actions.get(FIRST_ACTION));
    Installed {
        priority,
        protocol: u16::from_be(protocol),
        handle: object.header.handle,
        cookie: action.and_then(|action| Cookie::parse(action.get(TCA_ACT_COOKIE)?.0)),
        counters: action.and_then(counters).unwrap_or_default(),
    }
}

/// The basic statistics include the NIC's. The kernel adds a 64-bit packet count once 32 bits overflow.
fn counters(action: Value<'_>) -> Option<Counters> {
    let statistics = action.get(TCA_ACT_STATS)?;
    let basic = statistics.get(TCA_STATS_BASIC)?;
    let packets = match statistics.get(TCA_STATS_PKT64) {
        Some(wide) => wide.u64_at(0)?,
        None => basic.u32_at(PACKETS_OFFSET)?.into(),
    };
    Some(Counters { packets, bytes: basic.u64_at(BYTES_OFFSET)? })
}
