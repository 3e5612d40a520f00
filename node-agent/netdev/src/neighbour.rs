//! Resolves the next hop to a backend from the routing and neighbour tables.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use futures::{StreamExt, TryStreamExt};
use netlink_packet_route::link::{InfoData, InfoVlan, LinkAttribute, LinkInfo, LinkMessage};
use netlink_packet_route::neighbour::{NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteMetric, RouteType, RouteVia,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};

use crate::open_vswitch::{certain_port, is_kernel_bridge};
use crate::{NetdevError, Netlink, links};

const ETH_P_8021Q: u32 = 0x8100;

/// The next hop for the outer frame of an encapsulated packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hop {
    /// The egress interface. For a VLAN device, this is its parent.
    pub index: u32,
    /// The VLAN tag in wire order (protocol, then id), or 0 if frames are untagged.
    pub tag: u32,
    /// This node's address towards the backend.
    pub source: IpAddr,
    pub source_mac: [u8; 6],
    pub destination_mac: [u8; 6],
    /// The route's MTU if it has one, limited to the interface's MTU.
    pub mtu: u32,
}

/// The reason why a next hop could not be resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unresolved {
    NoRoute,
    /// The backend's address is this node's own.
    Local,
    /// The link has no layer-2 addresses (tunnels, point-to-point).
    NoLinkLayer,
    /// Address resolution has started, but the neighbour has not answered yet.
    Asked,
}

impl fmt::Display for Unresolved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unresolved::NoRoute => "no route",
            Unresolved::Local => "the address is this node's own",
            Unresolved::NoLinkLayer => "the link has no layer-2 addresses",
            Unresolved::Asked => "the neighbour does not answer",
        })
    }
}

struct Route {
    index: u32,
    source: IpAddr,
    gateway: IpAddr,
    mtu: Option<u32>,
}

/// The egress interface of a route.
#[derive(Debug, PartialEq, Eq)]
struct Egress {
    index: u32,
    tag: u32,
    mac: [u8; 6],
    mtu: u32,
}

struct Neighbour {
    mac: Option<[u8; 6]>,
    /// The entry needs a probe, because it is missing, failed or stale.
    needs_probe: bool,
}

impl Netlink {
    /// Returns the next hop to a backend, and probes the neighbour if its entry is missing or stale. Calling
    /// this every few seconds keeps an idle neighbour resolved.
    pub async fn hop(&self, backend: IpAddr) -> Result<Result<Hop, Unresolved>, NetdevError> {
        let route = match self.route_to(backend).await? {
            Ok(route) => route,
            Err(unresolved) => return Ok(Err(unresolved)),
        };
        let Some(egress) = self.egress(route.index).await? else {
            return Ok(Err(Unresolved::NoLinkLayer));
        };
        let neighbour = self.neighbour(route.index, route.gateway).await?;
        if neighbour.needs_probe {
            self.probe(route.index, route.gateway).await?;
        }
        let Some(destination_mac) = neighbour.mac else { return Ok(Err(Unresolved::Asked)) };
        let Egress { index, tag, mac: source_mac, mtu } = egress;
        let mtu = route.mtu.unwrap_or(mtu).min(mtu);
        Ok(Ok(Hop { index, tag, source: route.source, source_mac, destination_mac, mtu }))
    }

    /// Returns the interface of the route to an address. Returns `None` without a route, and for the node's own addresses.
    pub async fn interface_towards(&self, address: IpAddr) -> Result<Option<u32>, NetdevError> {
        Ok(self.route_to(address).await?.ok().map(|route| route.index))
    }

    async fn route_to(&self, backend: IpAddr) -> Result<Result<Route, Unresolved>, NetdevError> {
        let mut request = RouteMessage::default();
        request.header.address_family = family(backend);
        request.header.destination_prefix_length = if backend.is_ipv4() { 32 } else { 128 };
        request.attributes.push(RouteAttribute::Destination(backend.into()));
        let mut answers = Box::pin(self.route.route().get(request).execute());
        match answers.try_next().await {
            Ok(Some(message)) => Ok(parse_route(backend, &message)),
            // Errors such as ENETUNREACH and EHOSTUNREACH mean that there is no route.
            Ok(None) | Err(rtnetlink::Error::NetlinkError(_)) => Ok(Err(Unresolved::NoRoute)),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the interface on which frames for this one leave, or `None` if it has no MAC address.
    ///
    /// XDP cannot transmit on an Open vSwitch bridge, so frames leave through its NIC.
    async fn egress(&self, index: u32) -> Result<Option<Egress>, NetdevError> {
        let Some(link) = self.link_message(index).await? else { return Ok(None) };
        let egress = parse_link(&link);
        let nic = links::nic(link);
        if is_kernel_bridge(&nic)
            && let Some(port) = certain_port(&nic, &self.links().await?)
        {
            let below = self.link_message(port.index).await?.as_ref().and_then(parse_link);
            return Ok(below.map(|below| Egress { mtu: below.mtu.min(nic.mtu), ..below }));
        }
        Ok(egress)
    }

    async fn link_message(&self, index: u32) -> Result<Option<LinkMessage>, NetdevError> {
        let mut answers = Box::pin(self.route.link().get().match_index(index).execute());
        Ok(answers.try_next().await?)
    }

    /// Queries a single neighbour. A dump could return thousands.
    async fn neighbour(&self, index: u32, address: IpAddr) -> Result<Neighbour, NetdevError> {
        let mut wanted = NeighbourMessage::default();
        wanted.header.family = family(address);
        wanted.header.ifindex = index;
        wanted.attributes.push(NeighbourAttribute::Destination(address.into()));
        let mut request = NetlinkMessage::from(RouteNetlinkMessage::GetNeighbour(wanted));
        request.header.flags = NLM_F_REQUEST;
        let mut answers = self.route.clone().request(request)?;
        match answers.next().await.map(|answer| answer.payload) {
            Some(NetlinkPayload::InnerMessage(RouteNetlinkMessage::NewNeighbour(entry))) => {
                Ok(parse_neighbour(&entry))
            }
            // Errors such as ENOENT mean that there is no entry.
            _ => Ok(Neighbour { mac: None, needs_probe: true }),
        }
    }

    /// Starts resolution with `NTF_USE`, as if a packet were waiting. The kernel sends only its usual probes.
    async fn probe(&self, index: u32, address: IpAddr) -> Result<(), NetdevError> {
        let request = self.route.neighbours().add(index, address).replace();
        let result = request.state(NeighbourState::None).flags(NeighbourFlags::Use).execute().await;
        NetdevError::unless_gone(result)
    }
}

fn parse_route(backend: IpAddr, message: &RouteMessage) -> Result<Route, Unresolved> {
    match message.header.kind {
        RouteType::Unicast => {}
        RouteType::Local => return Err(Unresolved::Local),
        _ => return Err(Unresolved::NoRoute),
    }
    let mut index = None;
    let mut source = None;
    let mut gateway = backend;
    let mut mtu = None;
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Oif(oif) => index = Some(*oif),
            RouteAttribute::PrefSource(address) => source = ip(address),
            RouteAttribute::Gateway(address) => gateway = ip(address).unwrap_or(gateway),
            // An IPv4 route over an IPv6 gateway.
            RouteAttribute::Via(RouteVia::Inet6(address)) => gateway = IpAddr::V6(*address),
            RouteAttribute::Metrics(metrics) => mtu = metrics.iter().find_map(route_mtu),
            _ => {}
        }
    }
    let (index, source) = index.zip(source).ok_or(Unresolved::NoRoute)?;
    Ok(Route { index, source, gateway, mtu })
}

/// Returns `None` if the link has no MAC address.
fn parse_link(message: &LinkMessage) -> Option<Egress> {
    let mut mac = None;
    let mut mtu = 0;
    let mut parent = None;
    let mut tag = None;
    for attribute in &message.attributes {
        match attribute {
            LinkAttribute::Address(bytes) => mac = <[u8; 6]>::try_from(bytes.as_slice()).ok(),
            LinkAttribute::Mtu(value) => mtu = *value,
            LinkAttribute::Link(index) => parent = Some(*index),
            LinkAttribute::LinkInfo(infos) => tag = infos.iter().find_map(vlan_tag),
            _ => {}
        }
    }
    let mac = mac?;
    if mac == [0; 6] {
        return None;
    }

    // XDP cannot transmit on a VLAN device, so it sends tagged frames on the parent. The index of a parent in another
    // network namespace is not valid in this one.
    if let Some(parent) = parent
        && let Some(tag) = tag
        && !links::has_parent_in_other_namespace(message)
    {
        return Some(Egress { index: parent, tag, mac, mtu });
    }
    Some(Egress { index: message.header.index, tag: 0, mac, mtu })
}

fn vlan_tag(info: &LinkInfo) -> Option<u32> {
    let LinkInfo::Data(InfoData::Vlan(vlan)) = info else { return None };
    let mut id = None;
    let mut protocol = ETH_P_8021Q;
    for attribute in vlan {
        match attribute {
            InfoVlan::Id(value) => id = Some(u32::from(*value)),
            InfoVlan::Protocol(value) => protocol = u32::from(u16::from(*value)),
            _ => {}
        }
    }
    id.map(|id| protocol << 16 | id)
}

fn route_mtu(metric: &RouteMetric) -> Option<u32> {
    match metric {
        RouteMetric::Mtu(mtu) if *mtu > 0 => Some(*mtu),
        _ => None,
    }
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(address) => Some(IpAddr::V4(*address)),
        RouteAddress::Inet6(address) if *address != Ipv6Addr::UNSPECIFIED => Some(IpAddr::V6(*address)),
        _ => None,
    }
}

fn parse_neighbour(message: &NeighbourMessage) -> Neighbour {
    use NeighbourState::{Delay, Incomplete, Noarp, Permanent, Probe, Reachable, Stale};
    let mac = message.attributes.iter().find_map(|attribute| match attribute {
        NeighbourAttribute::LinkLayerAddress(bytes) => <[u8; 6]>::try_from(bytes.as_slice()).ok(),
        _ => None,
    });
    let state = message.header.state;
    // Skip a neighbour that is being resolved. Each probe causes an event, which would cause another probe.
    let needs_probe = !matches!(state, Reachable | Delay | Probe | Permanent | Noarp | Incomplete);
    let has_valid_mac = matches!(state, Reachable | Stale | Delay | Probe | Permanent | Noarp);
    Neighbour { mac: if has_valid_mac { mac } else { None }, needs_probe }
}

fn family(address: IpAddr) -> AddressFamily {
    match address {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    }
}

#[cfg(test)]
mod tests {
    use netlink_packet_route::link::VlanProtocol;

    use super::*;

    #[test]
    fn vlan_device_resolves_to_its_parent_and_tag() {
        let vlan = vec![InfoVlan::Id(100), InfoVlan::Protocol(VlanProtocol::Ieee8021Ad)];
        let mac = [2u8, 0, 0, 0, 0, 1];
        let mut link = LinkMessage::default();
        link.header.index = 7;
        link.attributes = vec![
            LinkAttribute::Address(mac.into()),
            LinkAttribute::Mtu(1500),
            LinkAttribute::Link(2),
            LinkAttribute::LinkInfo(vec![LinkInfo::Data(InfoData::Vlan(vlan))]),
        ];
        assert_eq!(parse_link(&link), Some(Egress { index: 2, tag: 0x88a8_0064, mac, mtu: 1500 }));
        link.attributes.push(LinkAttribute::LinkNetNsId(0));
        assert_eq!(parse_link(&link), Some(Egress { index: 7, tag: 0, mac, mtu: 1500 }));
        link.attributes.pop();
        // A veth's `Link` attribute names its peer, which is not a parent.
        link.attributes.pop();
        assert_eq!(parse_link(&link), Some(Egress { index: 7, tag: 0, mac, mtu: 1500 }));
    }
}
