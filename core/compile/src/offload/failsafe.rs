//! The pass filters that keep offloaded rules from dropping failsafe traffic.
//!
//! They pass at least what the eBPF program's failsafe passes. They pass more where flower has no key for a condition,
//! such as the rate or a DHCP message's contents, or where few drivers support the key.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;
use sluice_plan::flower::{FlowerFilter, Fragment, Masked, Tag};
use sluice_plan::{Exception, Failsafe};

use crate::offload::product::{ICMPV6, IPV4, IPV6, TAG_TYPES, TCP, UDP, byte, ether_type_of, port};

/// A node with more addresses in one family is protected at every destination, which bounds the number of filters.
const MAX_NODE_ADDRESSES: usize = 8;
/// Flower does not look past these IPv6 extension headers: Authentication, Mobility, HIP and Shim6.
const OPAQUE_HEADERS: [u8; 4] = [51, 135, 139, 140];

const IGMP: u8 = 2;
const OSPF: u8 = 89;
const VRRP: u8 = 112;
const BFD_PORT: u16 = 3784;
const DHCP_SERVER_PORT: u16 = 67;
const DHCP_CLIENT_PORT: u16 = 68;
const DHCPV6_SERVER_PORT: u16 = 547;
const DHCPV6_CLIENT_PORT: u16 = 546;

// The EtherTypes of the exceptions below IP.
const ARP: u16 = 0x0806;
const HEARTBEAT: u16 = 0x88b5;
const EAPOL: u16 = 0x888e;
const LACP: u16 = 0x8809;
const LLDP: u16 = 0x88cc;

const BRIDGES: Masked<[u8; 6]> =
    Masked { value: [0x01, 0x80, 0xc2, 0, 0, 0], mask: [0xff, 0xff, 0xff, 0xff, 0xff, 0xf0] };
/// The destination of the heartbeats of the VIP election.
const HEARTBEAT_GROUP: Masked<[u8; 6]> =
    Masked { value: [0x03, 0x53, 0x4c, 0x55, 0x43, 0x45], mask: [0xff; 6] };
const ISIS_ROUTERS: [Masked<[u8; 6]>; 2] = [
    Masked { value: [0x01, 0x80, 0xc2, 0, 0, 0x14], mask: [0xff, 0xff, 0xff, 0xff, 0xff, 0xfe] },
    Masked { value: [0x09, 0x00, 0x2b, 0, 0, 0x05], mask: [0xff; 6] },
];
const MULTICAST_V4: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 0)), 4);
const MULTICAST_V6: IpNet = v6([0xff00, 0, 0], 8);
const LINK_LOCAL: IpNet = v6([0xfe80, 0, 0], 10);
const DHCP_SERVERS: IpNet = v6([0xff02, 1, 2], 128);
const OSPF_ROUTERS: [IpNet; 4] = [
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 5)), 32),
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 6)), 32),
    v6([0xff02, 0, 5], 128),
    v6([0xff02, 0, 6], 128),
];

/// Builds a prefix from the first group and the last two groups of its address.
const fn v6([first, seventh, last]: [u16; 3], length: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(first, 0, 0, 0, 0, 0, seventh, last)), length)
}

/// Returns the pass filters for a node with these addresses, whose agent connects to the `operator` endpoints.
///
/// Pass the result through [`needed`](crate::offload::needed): a NIC has few table entries, and refuses keys that it lacks.
pub fn failsafe(config: &Failsafe, node_addresses: &[IpAddr], operator: &[SocketAddr]) -> Vec<FlowerFilter> {
    let node = to_node(node_addresses);
    let configured = config.control_endpoints.iter().map(|endpoint| (endpoint.address, endpoint.port).into());
    let endpoints: Vec<SocketAddr> = configured.chain(operator.iter().copied()).collect();
    let enabled = Exception::ALL.into_iter().filter(|exception| !config.disabled.contains(exception));
    let exceptions = enabled.flat_map(|exception| built_in(exception, &node, &endpoints));

    let mut filters = Vec::new();
    for untagged in exceptions.chain(open_ports(config, &node)).chain(unreadable()) {
        filters.push(FlowerFilter { tag: Tag::AnyId, ..untagged.clone() });
        // An untagged filter for 802.1Q would pass every frame with one tag.
        if untagged.ether_type != Some(TAG_TYPES[0]) {
            filters.push(untagged);
        }
    }
    filters.sort();
    filters.dedup();
    filters
}

fn of_type(ether_type: Option<u16>) -> FlowerFilter {
    FlowerFilter { rule: FlowerFilter::FAILSAFE, ether_type, ..FlowerFilter::default() }
}

fn to(prefix: IpNet) -> FlowerFilter {
    FlowerFilter { destination: Some(prefix), ..of_type(Some(ether_type_of(&prefix))) }
}

/// Returns the filters that together match the node's addresses as the destination.
fn to_node(addresses: &[IpAddr]) -> Vec<FlowerFilter> {
    let of_family = |family| {
        let all = addresses.iter().map(|address| to(IpNet::from(*address)));
        let filters: Vec<_> = all.filter(|filter| filter.ether_type == Some(family)).collect();
        if filters.len() > MAX_NODE_ADDRESSES { vec![of_type(Some(family))] } else { filters }
    };
    [of_family(IPV4), of_family(IPV6)].concat()
}

/// Adds the source to each filter of the same family.
fn from(source: IpNet, filters: &[FlowerFilter]) -> impl Iterator<Item = FlowerFilter> {
    let same_family = filters.iter().filter(move |filter| filter.ether_type == Some(ether_type_of(&source)));
    same_family.map(move |filter| FlowerFilter { source: Some(source.trunc()), ..filter.clone() })
}

fn open_ports(config: &Failsafe, node: &[FlowerFilter]) -> Vec<FlowerFilter> {
    let mut filters = Vec::new();
    for entry in config.ports.iter().filter(|entry| [TCP, UDP].contains(&entry.protocol)) {
        let protocol = Some(entry.protocol);
        let destination_port = port(entry.port);
        let open: Vec<_> =
            node.iter().map(|to| FlowerFilter { protocol, destination_port, ..to.clone() }).collect();
        if entry.sources.is_empty() {
            filters.extend(open);
        } else {
            filters.extend(entry.sources.iter().flat_map(|source| from(*source, &open)));
        }
    }
    filters
}

/// Returns pass filters for the packets in which flower cannot find the headers that identify failsafe traffic.
fn unreadable() -> impl Iterator<Item = FlowerFilter> {
    let first_fragment = |family| FlowerFilter { fragment: Some(Fragment::First), ..of_type(Some(family)) };
    let opaque = |header| FlowerFilter { protocol: Some(header), ..of_type(Some(IPV6)) };
    let tags = TAG_TYPES.map(|tag| of_type(Some(tag)));
    [IPV4, IPV6].map(first_fragment).into_iter().chain(OPAQUE_HEADERS.map(opaque)).chain(tags)
}

/// Returns the pass filters of one built-in exception. `node` is the result of [`to_node`].
fn built_in(exception: Exception, node: &[FlowerFilter], endpoints: &[SocketAddr]) -> Vec<FlowerFilter> {
    let to_mac = |mac, ether_type| FlowerFilter { destination_mac: Some(mac), ..of_type(ether_type) };
    let with_ttl = |protocol, ttl, base| FlowerFilter { protocol: Some(protocol), ttl: byte(ttl), ..base };
    let node_filters = node.iter().cloned();
    match exception {
        Exception::Arp => vec![of_type(Some(ARP)), to_mac(HEARTBEAT_GROUP, Some(HEARTBEAT))],
        Exception::Eapol => vec![of_type(Some(EAPOL))],
        Exception::Lacp => vec![to_mac(BRIDGES, Some(LACP))],
        Exception::Lldp => vec![to_mac(BRIDGES, Some(LLDP))],
        Exception::Stp => vec![to_mac(BRIDGES, None)],
        Exception::Isis => ISIS_ROUTERS.map(|mac| to_mac(mac, None)).to_vec(),
        Exception::Ndp => vec![with_ttl(ICMPV6, 255, of_type(Some(IPV6)))],
        Exception::Mld => vec![with_ttl(ICMPV6, 1, to(MULTICAST_V6))],
        Exception::Igmp => vec![with_ttl(IGMP, 1, to(MULTICAST_V4))],
        Exception::Dhcp => dhcp(),
        Exception::Bfd => node_filters
            .map(|to| FlowerFilter { destination_port: port(BFD_PORT), ..with_ttl(UDP, 255, to) })
            .collect(),
        Exception::Vrrp => node_filters
            .chain([MULTICAST_V4, MULTICAST_V6].map(to))
            .map(|to| with_ttl(VRRP, 255, to))
            .collect(),
        Exception::Ospf => {
            let node_v4 = node_filters.filter(|to| to.ether_type == Some(IPV4));
            let one_hop = node_v4.chain(OSPF_ROUTERS.map(to)).map(|to| with_ttl(OSPF, 1, to));
            one_hop
                .chain(from(LINK_LOCAL, node).map(|to| FlowerFilter { protocol: Some(OSPF), ..to }))
                .collect()
        }
        Exception::ControlReplies => endpoints.iter().flat_map(|endpoint| replies(*endpoint, node)).collect(),
    }
}

fn replies(endpoint: SocketAddr, node: &[FlowerFilter]) -> impl Iterator<Item = FlowerFilter> {
    from(endpoint.ip().to_canonical().into(), node).map(move |base| FlowerFilter {
        protocol: Some(TCP),
        source_port: port(endpoint.port()),
        ..base
    })
}

fn dhcp() -> Vec<FlowerFilter> {
    let between = |source, destination, base| FlowerFilter {
        protocol: Some(UDP),
        source_port: port(source),
        destination_port: port(destination),
        ..base
    };
    let broadcast = Some(Masked { value: [0xff; 6], mask: [0xff; 6] });
    vec![
        between(DHCP_SERVER_PORT, DHCP_CLIENT_PORT, of_type(Some(IPV4))),
        between(
            DHCP_CLIENT_PORT,
            DHCP_SERVER_PORT,
            FlowerFilter { destination_mac: broadcast, ..of_type(Some(IPV4)) },
        ),
        between(DHCPV6_SERVER_PORT, DHCPV6_CLIENT_PORT, to(LINK_LOCAL)),
        between(DHCPV6_CLIENT_PORT, DHCPV6_SERVER_PORT, to(DHCP_SERVERS)),
    ]
}
