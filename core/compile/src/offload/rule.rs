//! Translates the match of a supported rule into flower conditions.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use sluice_plan::flower::{FlowerFilter, Fragment, Masked, Tag, Verdict};
use sluice_plan::protocol::SCTP;
use sluice_policy::{IcmpFamily, MacMatch, Match, NO_VLAN, PortRange, PrefixSet};

use crate::offload::masks;
use crate::offload::product::{ICMP, ICMPV6, IPV4, IPV6, Product, TCP, UDP, byte, ether_type_of};

/// The protocols whose ports flower reads: TCP, UDP and SCTP.
pub(crate) const PORT_PROTOCOLS: [u8; 3] = [TCP, UDP, SCTP];
// The widths of the fields within the traffic class: DSCP lies above ECN.
const DSCP_BITS: u32 = 6;
const ECN_BITS: u32 = 2;

/// Rules match the protocol after these IPv6 headers, never the headers themselves.
const EXTENSION_HEADERS: [u8; 8] = [0, 43, 44, 51, 60, 135, 139, 140];

/// Whether the match has a field that only IP packets can satisfy.
pub(crate) fn is_ip_only(matches: &Match) -> bool {
    let Match { sources, destinations, protocols, hop_limit, dscp, ecn, fragments, .. } = matches;
    sources.is_some()
        || destinations.is_some()
        || !protocols.is_empty()
        || !fragments.is_empty()
        || [hop_limit, dscp, ecn].iter().any(|ranges| !ranges.is_empty())
        || matches.has_layer4_fields()
}

/// Returns one product for each EtherType that the rule can match.
pub(crate) fn products(matches: &Match) -> Vec<Product> {
    let listed = &matches.ether_types;
    if is_ip_only(matches) {
        let families = [IPV4, IPV6].into_iter().filter(|family| listed.is_empty() || listed.contains(family));
        let product = |family| {
            let product = link(matches, Some(family));
            let product = network(product, matches, family);
            transport(product, matches, family)
        };
        families.map(product).collect()
    } else if listed.is_empty() {
        vec![link(matches, None)]
    } else {
        listed.iter().map(|ether_type| link(matches, Some(*ether_type))).collect()
    }
}

/// Turns one combination of conditions into a drop filter of the rule at position `rule`.
pub(crate) fn drop_filter(rule: u16, matches: &Match, mut filter: FlowerFilter) -> FlowerFilter {
    // Flower reads the transport fields of a fragment as zeros. Only filters that accept zeros get the fragment key,
    // because several drivers lack it.
    let ports = [filter.source_port, filter.destination_port];
    let bytes = [filter.tcp_flags, filter.icmp_type, filter.icmp_code];
    let accepts_zeros = ports.iter().flatten().all(|port| port.value == 0)
        && bytes.iter().flatten().all(|field| field.value == 0);
    if matches.has_layer4_fields() && accepts_zeros {
        filter.fragment = Some(Fragment::Whole);
    }
    FlowerFilter { rule, verdict: Verdict::Drop, ..filter }
}

fn link(matches: &Match, ether_type: Option<u16>) -> Product {
    let ids = matches.outer_vlan.iter().cloned().flatten();
    let mut tags: Vec<Tag> = ids.map(|id| if id == NO_VLAN { Tag::Absent } else { Tag::Id(id) }).collect();
    if tags.is_empty() {
        tags.push(Tag::Absent);
        if ether_type.is_some() {
            tags.push(Tag::AnyId);
        }
    }
    let masked = |mac: &MacMatch| Masked { value: mac.address, mask: mac.mask };
    Product::default()
        .one_of([ether_type], |filter, ether_type| filter.ether_type = ether_type)
        .one_of(tags, |filter, tag| filter.tag = tag)
        .optional(matches.source_macs.iter().map(masked), |filter, mac| filter.source_mac = Some(mac))
        .optional(matches.destination_macs.iter().map(masked), |filter, mac| {
            filter.destination_mac = Some(mac)
        })
}

fn network(product: Product, matches: &Match, family: u16) -> Product {
    // `support` allows no other kind than Later.
    let fragment = if matches.fragments.is_empty() { None } else { Some(Fragment::Later) };
    product
        .one_of(prefixes(matches.sources.as_ref(), family), |filter, prefix| filter.source = prefix)
        .one_of(prefixes(matches.destinations.as_ref(), family), |filter, prefix| filter.destination = prefix)
        .optional(masks::of_bit_field(&matches.hop_limit, u8::BITS, 0), |filter, ttl| filter.ttl = Some(ttl))
        .optional(masks::of_bit_field(&matches.dscp, DSCP_BITS, ECN_BITS), add_to_traffic_class)
        .optional(masks::of_bit_field(&matches.ecn, ECN_BITS, 0), add_to_traffic_class)
        .optional(fragment, |filter, kind| filter.fragment = Some(kind))
}

fn add_to_traffic_class(filter: &mut FlowerFilter, bits: Masked<u8>) {
    let class = filter.traffic_class.get_or_insert(bits);
    class.value |= bits.value;
    class.mask |= bits.mask;
}

/// Returns the prefixes of one family. `None` stands for any address.
fn prefixes(side: Option<&PrefixSet>, family: u16) -> Vec<Option<IpNet>> {
    let Some(side) = side else { return vec![None] };
    let of_family = |v4: &[Ipv4Net], v6: &[Ipv6Net]| -> Vec<IpNet> {
        let all = v4.iter().copied().map(IpNet::V4).chain(v6.iter().copied().map(IpNet::V6));
        all.filter(|prefix| ether_type_of(prefix) == family).collect()
    };
    let included = if side.is_open() {
        of_family(&[Ipv4Net::default()], &[Ipv6Net::default()])
    } else {
        of_family(&side.v4, &side.v6)
    };
    let exceptions = of_family(&side.except_v4, &side.except_v6);
    let remaining = included.into_iter().flat_map(|prefix| masks::subtract(prefix, &exceptions));
    remaining.map(|prefix| (prefix.prefix_len() > 0).then_some(prefix)).collect()
}

fn transport(product: Product, matches: &Match, family: u16) -> Product {
    let ports = |ranges: &[PortRange]| -> Vec<_> {
        ranges.iter().flat_map(|range| masks::of_range(range.first..=range.last)).collect()
    };
    let flags = matches.tcp_flags.map(|flags| Masked { value: flags.set, mask: flags.set | flags.unset });
    let product = product
        .one_of(protocols(matches, family), |filter, protocol| filter.protocol = protocol)
        .optional(ports(&matches.source_ports), |filter, port| filter.source_port = Some(port))
        .optional(ports(&matches.destination_ports), |filter, port| filter.destination_port = Some(port))
        .optional(flags, |filter, flags| filter.tcp_flags = Some(flags));
    if matches.icmp.is_empty() {
        return product;
    }
    let messages = matches.icmp.iter().filter(|icmp| (icmp.family == IcmpFamily::V4) == (family == IPV4));
    product.one_of(messages.copied(), |filter, icmp| {
        filter.icmp_type = icmp.icmp_type.and_then(byte);
        filter.icmp_code = icmp.code.and_then(byte);
    })
}

/// Returns the protocols that have all transport fields of the rule. `None` stands for any protocol.
fn protocols(matches: &Match, family: u16) -> Vec<Option<u8>> {
    let has_transport = matches.has_layer4_fields();
    if has_transport && !matches.fragments.is_empty() {
        // Later fragments have no transport header.
        return Vec::new();
    }
    if !has_transport && matches.protocols.is_empty() {
        return vec![None];
    }
    let icmp = if family == IPV4 { ICMP } else { ICMPV6 };
    let can_match = |protocol: &u8| {
        (matches.protocols.is_empty() || matches.protocols.contains(protocol))
            && (!matches.has_ports() || PORT_PROTOCOLS.contains(protocol))
            && (matches.tcp_flags.is_none() || *protocol == TCP)
            && (matches.icmp.is_empty() || *protocol == icmp)
            && (family == IPV4 || !EXTENSION_HEADERS.contains(protocol))
    };
    (0..=u8::MAX).filter(can_match).map(Some).collect()
}
