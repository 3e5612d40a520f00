//! Writes mined rules in the form of the API, for a mitigation's status, `mitigations export` and `pattern`.

use ipnet::{Ipv4Net, Ipv6Net};
use sluice_crds as api;
use sluice_pattern::dns::type_name;
use sluice_policy::pattern::{Connection, DnsMatch};
use sluice_policy::{
    Action, ExtensionHeader, FragmentKind, IcmpFamily, IcmpMatch, IpOption, Layer, Match, PayloadMatch,
    PortRange, PrefixSet, Protection, Rule, limits,
};

use crate::selection::{interface_selector, label_selector};

// The API must accept every rule that is within the miner's limits.
const _: () = assert!(
    limits::MAX_ENTRIES == api::MAX_ENTRIES
        && limits::MAX_FEW_ENTRIES == api::MAX_FEW_ENTRIES
        && limits::MAX_PAYLOADS == api::MAX_PAYLOADS
        && limits::MAX_DNS_NAMES == api::MAX_DNS_NAMES
);

/// Returns a permanent XdpFilter with the rules of a mitigation, at the highest priority that users can write. Like the
/// mitigation, it spares the cluster's addresses and the flows on which the node has sent.
pub fn export_mitigation(name: &str, protection: &Protection, rules: &[Rule]) -> api::XdpFilter {
    let spec = api::XdpFilterSpec {
        node_selector: label_selector(&protection.nodes),
        interfaces: Some(interface_selector(&protection.interfaces)),
        priority: i16::MAX.into(),
        skip_cluster: true,
        rules: rules.iter().map(rule).collect(),
        ..api::XdpFilterSpec::default()
    };
    api::XdpFilter::new(name, spec)
}

fn rule(rule: &Rule) -> api::FilterRule {
    let mut matches = export_mined_match(&rule.matches);
    // A mitigation's Drop rules spare the flows on which the node has sent. In a filter, `connection` does that.
    if rule.action == Action::Drop {
        matches.connection.get_or_insert(api::Connection::Unrequested);
    }
    let rate_limit = match rule.action {
        Action::RateLimit(limit) => Some(api::RateLimit {
            packets_per_second: Some(limit.rate.amount()),
            burst: limit.burst,
            ..Default::default()
        }),
        _ => None,
    };
    api::FilterRule {
        name: rule.name.clone(),
        comment: None,
        action: match rule.action {
            Action::Drop => api::RuleAction::Drop,
            Action::Challenge => api::RuleAction::Challenge,
            Action::RateLimit(_) => api::RuleAction::RateLimit,
            // The other rules of a mitigation are exemptions.
            _ => api::RuleAction::Next,
        },
        rate_limit,
        mark: None,
        redirect: None,
        shape: None,
        mode: None,
        log: None,
        later_fragments: None,
        matches,
        empty_fields: Default::default(),
    }
}

/// Reverses validation for the fields that the miner sets. It sets no MAC address, VLAN, DSCP, ECN, queue or `pcap` expression.
pub fn export_mined_match(matches: &Match) -> api::Match {
    let mut payload = matches.payload.clone();
    // Validation appends the entry of `tcpWindow` and then that of `ipId`, so they are removed in the opposite order.
    let ip_id = pop_word(&mut payload, PayloadMatch::ip_id);
    let tcp_window = pop_word(&mut payload, PayloadMatch::tcp_window);
    let ports = |ports: &PortRange| range(ports.first, ports.last);
    api::Match {
        sources: matches.sources.as_ref().map(addresses),
        destinations: matches.destinations.as_ref().map(addresses),
        ether_types: texts(&matches.ether_types, |number| match number {
            0x0800 => "IPv4".to_owned(),
            0x86dd => "IPv6".to_owned(),
            _ => format!("{number:#06x}"),
        }),
        protocols: texts(&matches.protocols, |number| {
            api::protocol_name(*number).map_or_else(|| number.to_string(), str::to_owned)
        }),
        source_ports: texts(&matches.source_ports, ports),
        destination_ports: texts(&matches.destination_ports, ports),
        tcp_flags: matches
            .tcp_flags
            .map(|bits| api::TcpFlagsMatch { set: flags(bits.set), unset: flags(bits.unset) }),
        tcp_window,
        icmp: matches.icmp.iter().map(icmp).collect(),
        length: texts(&matches.length, |lengths| match (*lengths.start(), *lengths.end()) {
            (first, u16::MAX) => format!("{first}-"),
            (first, last) => range(first, last),
        }),
        ttl: texts(&matches.hop_limit, |limits| range(*limits.start(), *limits.end())),
        ip_id,
        fragments: matches.fragments.iter().map(fragment).collect(),
        ip_options: matches.ip_options.iter().map(ip_option).collect(),
        extension_headers: matches.extension_headers.iter().map(extension_header).collect(),
        payload: payload.iter().map(payload_entry).collect(),
        dns: matches.patterns.dns.as_ref().map(dns),
        p0f: texts(&matches.patterns.p0f, ToString::to_string),
        connection: matches.patterns.connection.map(|connection| match connection {
            Connection::Unrequested => api::Connection::Unrequested,
            Connection::Unknown => api::Connection::Unknown,
        }),
        ..api::Match::default()
    }
}

/// Removes the last payload entry and returns its value, if `entry_of` would create that entry.
fn pop_word(payload: &mut Vec<PayloadMatch>, entry_of: fn(u16) -> PayloadMatch) -> Option<u16> {
    let last = payload.last()?;
    let value = u16::from_be_bytes(last.value[..].try_into().ok()?);
    if *last != entry_of(value) {
        return None;
    }
    payload.pop();
    Some(value)
}

fn texts<V, T: for<'t> From<&'t str>>(values: &[V], write: impl Fn(&V) -> String) -> Vec<T> {
    values.iter().map(|value| T::from(&write(value))).collect()
}

fn range(first: u16, last: u16) -> String {
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

fn addresses(set: &PrefixSet) -> api::AddressMatch {
    let cidrs = |v4, v6| [texts(v4, Ipv4Net::to_string), texts(v6, Ipv6Net::to_string)].concat();
    api::AddressMatch {
        cidrs: cidrs(&set.v4, &set.v6),
        sets: texts(&set.sets, String::clone),
        except: cidrs(&set.except_v4, &set.except_v6),
    }
}

fn flags(bits: u8) -> Vec<api::TcpFlag> {
    use api::TcpFlag::{Ack, Cwr, Ece, Fin, Psh, Rst, Syn, Urg};
    let all = [Fin, Syn, Rst, Psh, Ack, Urg, Ece, Cwr];
    (0..8).filter(|bit| bits >> bit & 1 == 1).map(|bit| all[bit]).collect()
}

fn icmp(&IcmpMatch { family, icmp_type, code }: &IcmpMatch) -> api::IcmpMatch {
    let family = (family == IcmpFamily::V6).then_some(api::IcmpFamily::IPv6);
    api::IcmpMatch { family, icmp_type: icmp_type.map(api::IcmpType::Number), code }
}

fn dns(dns: &DnsMatch) -> api::DnsMatch {
    api::DnsMatch {
        names: texts(&dns.names, ToString::to_string),
        types: texts(&dns.types, |number| type_name(*number)),
        ignore_case: (!dns.ignore_case).then_some(false),
        malformed: dns.malformed,
    }
}

fn payload_entry(entry: &PayloadMatch) -> api::PayloadMatch {
    let hex = |bytes: &[u8]| api::HexBytes(format!("0x{}", hex::encode(bytes)));
    api::PayloadMatch {
        from: match entry.from {
            Layer::L2 => api::PayloadLayer::L2,
            Layer::L3 => api::PayloadLayer::L3,
            Layer::L4 => api::PayloadLayer::L4,
            Layer::Payload => api::PayloadLayer::Payload,
        },
        offset: entry.offset,
        value: hex(&entry.value),
        mask: entry.mask.iter().any(|byte| *byte != 0xff).then(|| hex(&entry.mask)),
    }
}

fn fragment(kind: &FragmentKind) -> api::FragmentKind {
    match kind {
        FragmentKind::None => api::FragmentKind::None,
        FragmentKind::First => api::FragmentKind::First,
        FragmentKind::Later => api::FragmentKind::Later,
        FragmentKind::Tiny => api::FragmentKind::Tiny,
        FragmentKind::Any => api::FragmentKind::Any,
    }
}

fn ip_option(option: &IpOption) -> api::IpOption {
    match option {
        IpOption::Any => api::IpOption::Any,
        IpOption::RecordRoute => api::IpOption::RecordRoute,
        IpOption::Timestamp => api::IpOption::Timestamp,
        IpOption::Security => api::IpOption::Security,
        IpOption::Lsrr => api::IpOption::Lsrr,
        IpOption::StreamId => api::IpOption::StreamId,
        IpOption::Ssrr => api::IpOption::Ssrr,
        IpOption::RouterAlert => api::IpOption::RouterAlert,
        IpOption::Other => api::IpOption::Other,
    }
}

fn extension_header(header: &ExtensionHeader) -> api::ExtensionHeader {
    match header {
        ExtensionHeader::Any => api::ExtensionHeader::Any,
        ExtensionHeader::HopByHop => api::ExtensionHeader::HopByHop,
        ExtensionHeader::Routing => api::ExtensionHeader::Routing,
        ExtensionHeader::Fragment => api::ExtensionHeader::Fragment,
        ExtensionHeader::Authentication => api::ExtensionHeader::Authentication,
        ExtensionHeader::DestinationOptions => api::ExtensionHeader::DestinationOptions,
        ExtensionHeader::Mobility => api::ExtensionHeader::Mobility,
        ExtensionHeader::Hip => api::ExtensionHeader::Hip,
        ExtensionHeader::Shim6 => api::ExtensionHeader::Shim6,
    }
}
