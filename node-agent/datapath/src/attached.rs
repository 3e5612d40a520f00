//! Queries the XDP program attached to an interface with `RTM_GETLINK`, regardless of which process attached it.

use std::fmt;
use std::io;
use std::os::fd::AsFd;

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{LinkAttribute, LinkMessage, LinkXdp, XdpAttached};
use sluice_netlink::NETLINK_ROUTE;

use crate::bpf;

/// An XDP program on an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attached {
    pub program_id: u32,
    pub place: AttachedMode,
    /// Readable with `CAP_SYS_ADMIN` only.
    pub name: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttachedMode {
    Native,
    Generic,
    Offload,
    /// Programs are attached in more than one mode.
    Several,
}

impl fmt::Display for Attached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.as_deref().unwrap_or("name not readable");
        write!(f, "id {}, mode {:?}, {name}", self.program_id, self.place)
    }
}

/// Returns `None` if no program is attached. Fails with `ENODEV` if the interface is not in this network
/// namespace.
pub fn attached(ifindex: u32) -> io::Result<Option<Attached>> {
    let link = get_link(ifindex)?;
    let nested = link.attributes.into_iter().find_map(|attribute| match attribute {
        LinkAttribute::Xdp(nested) => Some(nested),
        _ => None,
    });
    let Some((mode, program_id)) = nested.and_then(|nested| parse(&nested)) else { return Ok(None) };
    Ok(Some(Attached { program_id, place: mode, name: program_name(program_id) }))
}

/// Returns a program's name, if this process has the privilege to read it.
fn program_name(id: u32) -> Option<String> {
    let program = bpf::program_by_id(id).ok()?;
    bpf::program_info(program.as_fd()).ok().map(|info| info.name).filter(|name| !name.is_empty())
}

fn parse(nested: &[LinkXdp]) -> Option<(AttachedMode, u32)> {
    let mode = nested.iter().find_map(|attribute| match attribute {
        LinkXdp::Attached(XdpAttached::Driver) => Some(AttachedMode::Native),
        LinkXdp::Attached(XdpAttached::SocketBuffer) => Some(AttachedMode::Generic),
        LinkXdp::Attached(XdpAttached::Hardware) => Some(AttachedMode::Offload),
        LinkXdp::Attached(XdpAttached::Multiple) => Some(AttachedMode::Several),
        _ => None,
    })?;
    // With several programs there is no `ProgId`. Any one of their ids identifies the owner.
    let id = nested.iter().find_map(|attribute| match attribute {
        LinkXdp::ProgId(id) | LinkXdp::DrvProgId(id) | LinkXdp::SkbProgId(id) | LinkXdp::HwProgId(id) => {
            Some(*id)
        }
        _ => None,
    })?;
    Some((mode, id))
}

fn get_link(ifindex: u32) -> io::Result<LinkMessage> {
    let mut request = LinkMessage::default();
    request.header.index = ifindex;
    match sluice_netlink::get(NETLINK_ROUTE, RouteNetlinkMessage::GetLink(request))? {
        RouteNetlinkMessage::NewLink(link) => Ok(link),
        _ => Err(io::Error::other("unexpected reply to RTM_GETLINK")),
    }
}
