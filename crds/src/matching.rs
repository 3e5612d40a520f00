use crate::{MAX_ENTRIES, MAX_FEW_ENTRIES, QueueRange};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::protocol::lists_any_protocol;
use crate::{
    Cidr, DnsMatch, DscpRange, EcnRange, EtherType, IcmpType, LengthRange, MAX_P0F_SIGNATURES, MAX_PAYLOADS,
    MAX_PCAP_LENGTH, MAX_SET_NAMES, MacAddress, P0fSignature, PayloadMatch, PortRange, Protocol, SetName,
    TtlRange, VlanMatch,
};

/// The match conditions. All fields must match, and a list matches if any entry does. A field that is written needs a
/// value. The match `{}` selects every packet.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(format!(
    "!((has(self.sourcePorts) && self.sourcePorts.size() > 0) || (has(self.destinationPorts) && \
        self.destinationPorts.size() > 0)) \
     || !has(self.protocols) || self.protocols.size() == 0 \
     || {}", lists_any_protocol(&[6, 17, 33, 132, 136]),
)).message("ports never match, because none of the protocols has ports: add TCP, UDP, UDPLite, SCTP or DCCP to \
     protocols, or remove the ports"))]
#[x_kube(validation = Rule::new(format!(
    "!has(self.tcpFlags) || !has(self.protocols) || self.protocols.size() == 0 || {}", lists_any_protocol(&[6]),
)).message("tcpFlags never match without the protocol TCP: add TCP to protocols, or remove tcpFlags"))]
#[x_kube(validation = Rule::new(format!(
    "!has(self.icmp) || self.icmp.size() == 0 || !has(self.protocols) || self.protocols.size() == 0 \
     || {}", lists_any_protocol(&[1, 58]),
)).message("icmp never matches without an ICMP protocol: add ICMP or IPv6-ICMP to protocols, or remove icmp"))]
#[x_kube(validation = Rule::new(
    "!has(self.icmp) || self.icmp.size() == 0 || !(has(self.tcpFlags) || (has(self.sourcePorts) && \
        self.sourcePorts.size() > 0) \
     || (has(self.destinationPorts) && self.destinationPorts.size() > 0))",
).message("icmp combined with ports or tcpFlags never matches: write two rules"))]
#[x_kube(validation = Rule::new(
    "!has(self.etherTypes) || self.etherTypes.size() == 0 \
     || self.etherTypes.exists(t, t.lowerAscii() in ['ipv4', 'ipv6', '0x0800', '0x86dd']) \
     || !(has(self.sources) || has(self.destinations) || has(self.tcpFlags) || (has(self.icmp) && \
        self.icmp.size() > 0) || [self.?protocols.orValue([]).size(), self.?sourcePorts.orValue([]).size(), \
        self.?destinationPorts.orValue([]).size(), self.?length.orValue([]).size(), \
        self.?ttl.orValue([]).size(), self.?dscp.orValue([]).size(), self.?ecn.orValue([]).size(), \
        self.?ipOptions.orValue([]).size(), self.?extensionHeaders.orValue([]).size()] \
        .exists(size, size > 0) || (has(self.payload) && self.payload.exists(p, p.from in ['L4', 'Payload'])))",
).message("IP fields never match, because etherTypes has neither IPv4 nor IPv6: add IPv4 or IPv6 to etherTypes, or \
     remove the IP fields"))]
#[x_kube(validation = Rule::new(
    "[[!has(self.sources) || has(self.sources.sets) || !has(self.sources.cidrs) || self.sources.cidrs.size() == 0 \
        || self.sources.cidrs.exists(c, !c.contains(':')), \
       !has(self.destinations) || has(self.destinations.sets) || !has(self.destinations.cidrs) || self.destinations.cidrs.size() == 0 \
        || self.destinations.cidrs.exists(c, !c.contains(':')), \
       !has(self.etherTypes) || self.etherTypes.size() == 0 \
        || self.etherTypes.exists(t, t.lowerAscii() in ['ipv4', '0x0800']), \
       !has(self.icmp) || self.icmp.size() == 0 || self.icmp.exists(i, !has(i.family) || i.family == 'IPv4'), \
       !has(self.extensionHeaders) || self.extensionHeaders.size() == 0], \
      [!has(self.sources) || has(self.sources.sets) || !has(self.sources.cidrs) || self.sources.cidrs.size() == 0 \
        || self.sources.cidrs.exists(c, c.contains(':')), \
       !has(self.destinations) || has(self.destinations.sets) || !has(self.destinations.cidrs) || self.destinations.cidrs.size() == 0 \
        || self.destinations.cidrs.exists(c, c.contains(':')), \
       !has(self.etherTypes) || self.etherTypes.size() == 0 \
        || self.etherTypes.exists(t, t.lowerAscii() in ['ipv6', '0x86dd']), \
       !has(self.icmp) || self.icmp.size() == 0 \
        || self.icmp.exists(i, has(i.family) ? i.family == 'IPv6' : has(i.type) && type(i.type) in [string]), \
       !has(self.ipOptions) || self.ipOptions.size() == 0] \
     ].exists(family, family.all(takes, takes)) \
     || !(has(self.sources) || has(self.destinations) || has(self.icmp) || has(self.ipOptions) || \
        has(self.extensionHeaders))",
).message("the fields are of different address families and never match the same packet: write one rule for IPv4 \
    and one for IPv6"))]
pub struct Match {
    /// Source addresses. Only IP packets match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<AddressMatch>,
    /// Destination addresses. Only IP packets match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destinations: Option<AddressMatch>,
    /// Source MAC addresses: "02:00:00:00:00:01", or with a mask, "02:00:5e:00:00:00/ff:ff:ff:00:00:00". The address must have
    /// no bits outside the mask. The mask can have at most ten zero bits above its lowest one bit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FEW_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub source_macs: Vec<MacAddress>,
    /// Destination MAC addresses, in the same syntax as sourceMacs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FEW_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub destination_macs: Vec<MacAddress>,
    /// VLAN IDs of the outer and the inner tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vlans: Option<VlanMatch>,
    /// The EtherType after up to two VLAN tags: four hexadecimal digits, "0x0806", or a name (IPv4, IPv6, ARP, RARP, LLDP,
    /// MPLS, PPPoESession …). IEEE 802.3 frames with a length field do not match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FEW_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub ether_types: Vec<EtherType>,
    /// The IP protocol after any IPv6 extension headers: IANA names (TCP, UDP, ICMP, IPv6-ICMP, GRE, ESP, SCTP …) or numbers
    /// from 0 to 255. IP in IP (RFC 2003) is IPv4; the name IPIP is number 94.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub protocols: Vec<Protocol>,
    /// Source ports of TCP, UDP, UDP-Lite, SCTP and DCCP: 53, the inclusive range "8000-8100", or a well-known name (ssh, http,
    /// https, dns …). A name does not imply a protocol. Other protocols do not match. Later fragments have no ports (see laterFragments).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub source_ports: Vec<PortRange>,
    /// Destination ports, in the same syntax as sourcePorts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub destination_ports: Vec<PortRange>,
    /// Flags of the TCP header (RFC 9293, RFC 3168). A packet that is not TCP does not match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tcp_flags: Option<TcpFlagsMatch>,
    /// The window field of the TCP header, without scaling. Only TCP packets match. It counts as one payload entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tcp_window: Option<u16>,
    /// ICMP types and codes (RFC 792, RFC 4443). A packet that is not ICMP of the entry's family does not
    /// match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub icmp: Vec<IcmpMatch>,
    /// The IP packet's length in bytes according to its header, including that header: "64", the inclusive range "0-63", or the
    /// open range "1501-". Only IP packets match. An IPv6 jumbogram's length is taken from the frame.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FEW_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub length: Vec<LengthRange>,
    /// TTL of IPv4 or hop limit of IPv6: "1", "0-1", or "65-". A packet without an IP header does not match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FEW_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub ttl: Vec<TtlRange>,
    /// The identification field of the IPv4 header. Only IPv4 packets match. It counts as one payload entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_id: Option<u16>,
    /// Differentiated services code points (RFC 2474): IANA names (EF, AF41, CS0 …), "46" or "8-15". Only IP packets match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FEW_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub dscp: Vec<DscpRange>,
    /// Explicit congestion notification (RFC 3168): Not-ECT, ECT(1), ECT(0), CE, or "0" to "3". A packet
    /// without an IP header does not match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FEW_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub ecn: Vec<EcnRange>,
    /// Fragment types. None: not a fragment. First: offset 0 with more fragments. Later: any higher offset. Tiny: a first
    /// fragment with an incomplete TCP, UDP or ICMP header, or a later one at offset 1 (RFC 1858); it also counts as First or
    /// Later. Any: every fragment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 5))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub fragments: Vec<FragmentKind>,
    /// IPv4 options, any of which must be present: RecordRoute, Timestamp, Security, LSRR and SSRR (loose and strict source
    /// route), StreamId or RouterAlert. Other: any other option except padding. Any: any header longer than 20 bytes. Only IPv4
    /// packets match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 9))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub ip_options: Vec<IpOption>,
    /// IPv6 extension headers, any of which must be in the header chain. Any stands for all the listed types. Only IPv6 packets
    /// match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 9))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub extension_headers: Vec<ExtensionHeader>,
    /// Byte patterns at fixed offsets. All of them must match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_PAYLOADS"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub payload: Vec<PayloadMatch>,
    /// The name and type of a DNS question. Only UDP packets match. Later fragments have no question (see laterFragments).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsMatch>,
    /// p0f version 3 signatures, such as "*:64:0:*:mss*20,10:mss,sok,ts,nop,ws:df,id+:0". Only TCP SYN packets match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_P0F_SIGNATURES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub p0f: Vec<P0fSignature>,
    /// A tcpdump expression on the Ethernet frame, such as `udp src port 123 and udp[8] & 7 = 7`. Host names are not resolved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = "MAX_PCAP_LENGTH"))]
    pub pcap: Option<String>,
    /// The NIC's receive queues on which the packet arrived, `"4"` or `"4-7"`. Needs hook Xdp.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FEW_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub queues: Vec<QueueRange>,
    /// Unrequested: the node and its pods have sent nothing on the packet's flow. Unknown: the same, but a packet that a sender
    /// repeats after a pause does not match, so new clients get in with a retry. Needs hook Xdp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<Connection>,
}

/// The flows that a rule matches, by what the node has sent on them.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[schemars(inline)]
pub enum Connection {
    Unrequested,
    Unknown,
}

impl Match {
    /// Whether no field is given, so that every packet matches.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a field reads a header above IP, which a later fragment does not carry.
    pub fn has_l4_fields(&self) -> bool {
        !self.source_ports.is_empty()
            || !self.destination_ports.is_empty()
            || self.tcp_flags.is_some()
            || self.tcp_window.is_some()
            || !self.icmp.is_empty()
            || self.dns.is_some()
            || !self.p0f.is_empty()
            || self.payload.iter().any(|pattern| pattern.from.is_l4())
    }
}

/// An address matches if it is in cidrs or sets, and not in except.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "(has(self.cidrs) && self.cidrs.size() > 0) || (has(self.sets) && self.sets.size() > 0) \
     || (has(self.except) && self.except.size() > 0)",
).message("no prefix is set: write cidrs, sets or except, or remove the field"))]
pub struct AddressMatch {
    /// IPv4 and IPv6 prefixes without host bits, such as 192.0.2.0/24 or 2001:db8::/32. 0.0.0.0/0 matches no IPv6 address.
    /// Default, if sets is also empty: any address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub cidrs: Vec<Cidr>,
    /// Names of XdpAddressSets whose addresses also match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_NAMES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub sets: Vec<SetName>,
    /// Prefixes to exclude.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub except: Vec<Cidr>,
}

/// Flags that must be set or clear. Other flags are ignored.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "(has(self.set) && self.set.size() > 0) || (has(self.unset) && self.unset.size() > 0)",
).message("no flag is listed: write set or unset, or remove tcpFlags"))]
#[x_kube(validation = Rule::new(
    "!has(self.set) || !has(self.unset) || !self.set.exists(f, f in self.unset)",
).message("a flag cannot be both set and unset: remove it from one of them"))]
pub struct TcpFlagsMatch {
    /// Flags that must all be set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub set: Vec<TcpFlag>,
    /// Flags that must all be clear.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub unset: Vec<TcpFlag>,
}

/// A flag of the TCP header.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[serde(rename_all = "UPPERCASE")]
#[schemars(inline)]
pub enum TcpFlag {
    Fin,
    Syn,
    Rst,
    Psh,
    Ack,
    Urg,
    Ece,
    Cwr,
}

/// A kind of ICMP messages.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.code) || has(self.type)")
    .message("code requires type: add type"))]
pub struct IcmpMatch {
    /// IPv4 for ICMP (protocol 1), IPv6 for ICMPv6 (protocol 58). Default: for a named type, each family that has the name, and
    /// otherwise IPv4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub family: Option<IcmpFamily>,
    /// The ICMP type: a name as in nftables (echo-request, destination-unreachable, packet-too-big …), or a number from 0 to
    /// 255. Default: any type.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::icmp::type_schema")]
    pub icmp_type: Option<IcmpType>,
    /// The message's code, 0 to 255. Default: any code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<u8>,
}

/// The address family of an ICMP message.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum IcmpFamily {
    #[default]
    IPv4,
    IPv6,
}

/// What kind of fragment a packet is.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[schemars(inline)]
pub enum FragmentKind {
    None,
    First,
    Later,
    Tiny,
    Any,
}

/// An option of an IPv4 header (IANA, Internet Protocol Version 4 Parameters).
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[schemars(inline)]
pub enum IpOption {
    Any,
    RecordRoute,
    Timestamp,
    Security,
    #[serde(rename = "LSRR")]
    Lsrr,
    StreamId,
    #[serde(rename = "SSRR")]
    Ssrr,
    RouterAlert,
    Other,
}

/// An IPv6 extension header that the parser skips to reach the upper layer.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[schemars(inline)]
pub enum ExtensionHeader {
    Any,
    HopByHop,
    Routing,
    Fragment,
    Authentication,
    DestinationOptions,
    Mobility,
    #[serde(rename = "HIP")]
    Hip,
    Shim6,
}
