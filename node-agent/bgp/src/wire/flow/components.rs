//! Validates a rule and translates it into FlowSpec components (RFC 8955, section 4.2.2, and RFC 8956, section 3).

use ipnet::IpNet;
use rustbgpd_wire::{
    BitmaskMatch, FlowSpecComponent as Component, FlowSpecPrefix, Ipv4Prefix, Ipv6Prefix, Ipv6PrefixOffset,
    NumericMatch,
};
use sluice_plan::{FlowFragment, FlowRule};

use crate::unsent::Unsent;

const MAX_BYTE: u16 = 255;
const MAX_DSCP: u16 = 63;
/// The bit IsF. Despite its name, it is clear for a first fragment.
const LATER_FRAGMENT: u16 = 0x02;
/// The bit FF.
const FIRST_FRAGMENT: u16 = 0x04;

/// Returns the components in the order of their types, as the protocol requires.
pub fn of(rule: &FlowRule) -> Result<Vec<Component>, Unsent> {
    if rule.source.is_some_and(|source| source.addr().is_ipv4() != rule.destination.addr().is_ipv4()) {
        return Err(Unsent::MixedFamilies);
    }
    let components = [
        Some(Component::DestinationPrefix(prefix(rule.destination)?)),
        rule.source.map(prefix).transpose()?.map(Component::SourcePrefix),
        ranges("protocol", &rule.protocols, MAX_BYTE)?.map(Component::IpProtocol),
        ranges("destination port", &rule.destination_ports, u16::MAX)?.map(Component::DestinationPort),
        ranges("source port", &rule.source_ports, u16::MAX)?.map(Component::SourcePort),
        ranges("ICMP type", &rule.icmp_types, MAX_BYTE)?.map(Component::IcmpType),
        ranges("ICMP code", &rule.icmp_codes, MAX_BYTE)?.map(Component::IcmpCode),
        tcp_flags(rule.tcp_set, rule.tcp_unset)?.map(Component::TcpFlags),
        ranges("length", &rule.lengths, u16::MAX)?.map(Component::PacketLength),
        ranges("DSCP", &rule.dscp, MAX_DSCP)?.map(Component::Dscp),
        fragments(&rule.fragments).map(Component::Fragment),
    ];
    Ok(components.into_iter().flatten().collect())
}

fn prefix(network: IpNet) -> Result<FlowSpecPrefix, Unsent> {
    if network != network.trunc() {
        return Err(Unsent::HostBits(network));
    }
    match network {
        IpNet::V4(network) => Ok(FlowSpecPrefix::V4(Ipv4Prefix::new(network.addr(), network.prefix_len()))),
        IpNet::V6(network) => {
            let prefix = Ipv6Prefix::new(network.addr(), network.prefix_len());
            Ok(FlowSpecPrefix::V6(Ipv6PrefixOffset { prefix, offset: 0 }))
        }
    }
}

/// Encodes a single value as one term, and a range as `>= first` and `<= last`. Returns `None` if there are no ranges.
fn ranges(name: &'static str, ranges: &[(u16, u16)], max: u16) -> Result<Option<Vec<NumericMatch>>, Unsent> {
    let mut terms = Vec::new();
    for &(first, last) in ranges {
        if first > last || last > max {
            return Err(Unsent::Range { name, first, last, max });
        }
        terms.push(NumericMatch { gt: first < last, ..equal_to(first) });
        if first < last {
            terms.push(NumericMatch { and_bit: true, lt: true, ..equal_to(last) });
        }
    }
    let Some(last) = terms.last_mut() else { return Ok(None) };
    last.end_of_list = true;
    Ok(Some(terms))
}

fn tcp_flags(set: u8, unset: u8) -> Result<Option<Vec<BitmaskMatch>>, Unsent> {
    if set & unset != 0 {
        return Err(Unsent::ContradictoryFlags);
    }
    let mut terms = Vec::new();
    if set != 0 {
        terms.push(BitmaskMatch { match_bit: true, end_of_list: unset == 0, ..any_of(set.into()) });
    }
    if unset != 0 {
        terms.push(BitmaskMatch { not_bit: true, and_bit: set != 0, ..any_of(unset.into()) });
    }
    if terms.is_empty() { Ok(None) } else { Ok(Some(terms)) }
}

/// Returns `None` if the rule matches whole packets and all fragments.
///
/// A whole packet has neither bit, so a rule that includes whole packets negates the bits of the kinds that it omits.
fn fragments(kinds: &[FlowFragment]) -> Option<Vec<BitmaskMatch>> {
    let not_bit = kinds.contains(&FlowFragment::None);
    let mut included = 0;
    if kinds.contains(&FlowFragment::First) {
        included |= FIRST_FRAGMENT;
    }
    if kinds.contains(&FlowFragment::Later) {
        included |= LATER_FRAGMENT;
    }
    let omitted = (FIRST_FRAGMENT | LATER_FRAGMENT) & !included;
    let bits = if not_bit { omitted } else { included };
    if bits == 0 {
        return None;
    }

    // "All" and "any" are the same for a single bit, but BIRD prints "any" as a double negation.
    let match_bit = !not_bit && bits.is_power_of_two();
    Some(vec![BitmaskMatch { not_bit, match_bit, ..any_of(bits) }])
}

fn equal_to(value: u16) -> NumericMatch {
    NumericMatch { end_of_list: false, and_bit: false, lt: false, gt: false, eq: true, value: value.into() }
}

fn any_of(bits: u16) -> BitmaskMatch {
    BitmaskMatch { end_of_list: true, and_bit: false, not_bit: false, match_bit: false, value: bits }
}
