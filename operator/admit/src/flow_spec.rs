//! Translates the Drop rules of a filter into FlowSpec rules that match exactly the same packets.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use ipnet::IpNet;
use sluice_crds::{FilterUpstream as ApiUpstream, MAX_FLOW_RULES};
use sluice_plan::protocol::{ICMP, ICMPV6, TCP, UDP};
use sluice_plan::{FlowFragment, FlowRanges, FlowRule};
use sluice_policy::{
    Action, Filter, FilterUpstream, FragmentKind, Hook, IcmpFamily, LaterFragments, Match, PortRange,
    PrefixSet, Rule,
};

use crate::bgp_peer::upstream_peers;
use crate::error::Validator;

const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;

pub(crate) fn admit(upstream: &ApiUpstream, filter: &Filter, validator: &mut Validator) -> FilterUpstream {
    check_settings(filter, validator);
    let rules = flow_rules(filter, validator);
    let message = format!(
        "needs more than {MAX_FLOW_RULES} FlowSpec rules, one for each source and destination: write fewer prefixes"
    );
    validator.require(rules.len() <= MAX_FLOW_RULES, "spec.upstream", &message);
    FilterUpstream { peers: upstream_peers(&upstream.peers, validator), rules: rules.into_iter().collect() }
}

fn check_settings(filter: &Filter, validator: &mut Validator) {
    for (is_set, path) in [
        (filter.allow_established, "spec.allowEstablished"),
        (filter.cluster_field() == Some("allowCluster"), "spec.allowCluster"),
        (filter.cluster_field() == Some("skipCluster"), "spec.skipCluster"),
        (filter.default_action == Action::Reject, "spec.defaultAction"),
        (filter.rollout.is_some(), "spec.rollout"),
        (filter.hook == Hook::TcEgress, "spec.attach.hook"),
    ] {
        validator.require(
            !is_set,
            path,
            "a router cannot apply this setting: remove it, or remove spec.upstream",
        );
    }
    let has_drop = filter.rules.iter().any(|rule| rule.action == Action::Drop);
    validator.require(has_drop, "spec.upstream", "only Drop rules are announced, and there is none: add one");
}

/// Translates the enforced Drop rules. It stops translating once the result exceeds [`MAX_FLOW_RULES`].
fn flow_rules(filter: &Filter, validator: &mut Validator) -> BTreeSet<FlowRule> {
    let mut rules = BTreeSet::new();
    // The last terminal rule so far that does not drop.
    let mut exemption = None;
    for (index, rule) in filter.spec_rules().iter().enumerate().filter(|(_, rule)| !rule.continues()) {
        if rule.action == Action::Reject {
            let message = "a router cannot answer a packet: write action: Drop, or move the rule to a filter without upstream";
            validator.reject(format!("spec.rules[{index}].action"), message);
            continue;
        }
        if rule.action != Action::Drop {
            exemption = Some(&rule.name);
            continue;
        }
        let obstacle = match exemption {
            Some(name) => Some(format!("FlowSpec cannot exempt the packets of the earlier rule {name}")),
            None => obstacle(rule),
        };
        if let Some(obstacle) = obstacle {
            let message = format!("{obstacle}: change the rule, or move it to a filter without upstream");
            validator.reject(format!("spec.rules[{index}]"), message);
        } else if rules.len() <= MAX_FLOW_RULES {
            rules.extend(translate(&rule.matches).take(MAX_FLOW_RULES + 1));
        }
    }
    rules
}

/// Returns the reason why FlowSpec cannot express the rule.
fn obstacle(rule: &Rule) -> Option<String> {
    // A new match field does not compile until it is listed here.
    let Match {
        sources,
        destinations,
        source_macs,
        destination_macs,
        outer_vlan,
        inner_vlan,
        ether_types: _,
        protocols,
        source_ports: _,
        destination_ports: _,
        tcp_flags: _,
        icmp: _,
        length: _,
        hop_limit,
        dscp: _,
        ecn,
        fragments,
        ip_options,
        extension_headers,
        payload,
        patterns,
    } = &rule.matches;
    let sides = || sources.iter().chain(destinations);
    let has_ports = rule.matches.has_ports();
    let is_tcp_or_udp = !protocols.is_empty() && protocols.iter().all(|number| [TCP, UDP].contains(number));
    let unsupported = [
        (sides().any(|side| !side.sets.is_empty()), "address sets"),
        (sides().any(|side| !side.except_v4.is_empty() || !side.except_v6.is_empty()), "except"),
        (!source_macs.is_empty() || !destination_macs.is_empty(), "MAC addresses"),
        (!outer_vlan.is_empty() || !inner_vlan.is_empty(), "VLANs"),
        (has_ports && !is_tcp_or_udp, "ports unless protocols lists only TCP or UDP"),
        (!hop_limit.is_empty(), "a TTL"),
        (!ecn.is_empty(), "ECN"),
        (fragments.contains(&FragmentKind::Tiny), "Tiny fragments"),
        (!ip_options.is_empty() || !extension_headers.is_empty(), "IP options or extension headers"),
        (!payload.is_empty(), "payload, tcpWindow or ipId"),
        (!patterns.is_empty(), "dns, p0f, pcap, queues or connection"),
        (rule.later_fragments != LaterFragments::NoMatch, "laterFragments"),
    ];
    if let Some((_, subject)) = unsupported.into_iter().find(|(is_used, _)| *is_used) {
        return Some(format!("FlowSpec cannot express {subject}"));
    }
    let matches_every_destination =
        destinations.as_ref().is_none_or(|set| prefixes(set).any(|prefix| prefix.prefix_len() == 0));
    if matches_every_destination {
        return Some("an announced rule needs your own prefixes in match.destinations".to_owned());
    }
    None
}

fn prefixes(set: &PrefixSet) -> impl Iterator<Item = IpNet> {
    set.v4.iter().copied().map(IpNet::V4).chain(set.v6.iter().copied().map(IpNet::V6))
}

/// A FlowSpec rule has one destination and at most one source. The result is lazy, because the caller limits its length.
fn translate(matches: &Match) -> impl Iterator<Item = FlowRule> {
    let destinations = matches.destinations.iter().flat_map(prefixes);
    destinations.flat_map(move |destination| rules_for(destination, matches))
}

fn rules_for(destination: IpNet, matches: &Match) -> Vec<FlowRule> {
    let is_ipv4 = destination.addr().is_ipv4();
    let sources: Vec<Option<IpNet>> = match &matches.sources {
        Some(set) => prefixes(set).filter(|source| source.addr().is_ipv4() == is_ipv4).map(Some).collect(),
        None => vec![None],
    };
    let mut rules = Vec::new();
    for rule in without_addresses(matches, is_ipv4) {
        for &source in &sources {
            rules.push(FlowRule { destination, source, ..rule.clone() });
        }
    }
    rules
}

/// Returns one rule for each ICMP entry, or else a single one. Returns none if no packet of this IP family can match.
fn without_addresses(matches: &Match, is_ipv4: bool) -> Vec<FlowRule> {
    let ether_type = if is_ipv4 { IPV4 } else { IPV6 };
    let has_family = matches.ether_types.is_empty() || matches.ether_types.contains(&ether_type);
    let implied = implied_protocol(matches, is_ipv4);
    let has_protocol =
        implied.is_none_or(|number| matches.protocols.is_empty() || matches.protocols.contains(&number));
    if !has_family || !has_protocol {
        return Vec::new();
    }
    let values =
        |all: &[u8]| -> FlowRanges { all.iter().map(|&value| (value.into(), value.into())).collect() };
    let ports = |all: &[PortRange]| all.iter().map(|range| (range.first, range.last)).collect();
    let ranges = |all: &[RangeInclusive<u16>]| all.iter().cloned().map(RangeInclusive::into_inner).collect();
    let flags = matches.tcp_flags.unwrap_or_default();
    let rule = FlowRule {
        protocols: values(if implied.is_some() { implied.as_slice() } else { &matches.protocols }),
        destination_ports: ports(&matches.destination_ports),
        source_ports: ports(&matches.source_ports),
        tcp_set: flags.set,
        tcp_unset: flags.unset,
        lengths: ranges(&matches.length),
        dscp: ranges(&matches.dscp),
        fragments: fragments(&matches.fragments),
        ..FlowRule::default()
    };
    if matches.icmp.is_empty() {
        return vec![rule];
    }
    let family = if is_ipv4 { IcmpFamily::V4 } else { IcmpFamily::V6 };
    let entries = matches.icmp.iter().filter(|entry| entry.family == family);
    let rules = entries.map(|entry| FlowRule {
        icmp_types: entry.icmp_type.map_or(vec![(0, 255)], |kind| values(&[kind])),
        icmp_codes: values(entry.code.as_slice()),
        ..rule.clone()
    });
    rules.collect()
}

/// Returns the protocol that `tcpFlags` or `icmp` requires.
fn implied_protocol(matches: &Match, is_ipv4: bool) -> Option<u8> {
    if matches.tcp_flags.is_some() {
        Some(TCP)
    } else if matches.icmp.is_empty() {
        None
    } else if is_ipv4 {
        Some(ICMP)
    } else {
        Some(ICMPV6)
    }
}

fn fragments(kinds: &[FragmentKind]) -> Vec<FlowFragment> {
    let has_any = kinds.contains(&FragmentKind::Any);
    let mut fragments = Vec::new();
    if kinds.contains(&FragmentKind::None) {
        fragments.push(FlowFragment::None);
    }
    if has_any || kinds.contains(&FragmentKind::First) {
        fragments.push(FlowFragment::First);
    }
    if has_any || kinds.contains(&FragmentKind::Later) {
        fragments.push(FlowFragment::Later);
    }
    fragments
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use sluice_crds::XdpFilter;

    fn announced(first: &str, mut matches: Value) -> String {
        let both = json!({"cidrs": ["203.0.113.0/24", "2001:db8::1"]});
        matches.as_object_mut().unwrap().entry("destinations").or_insert(both);
        let rules = json!([{"name": "first", "action": first, "match": {"protocols": ["GRE"]}}, {"name": "r", "action": "Drop", "match": matches}]);
        let spec =
            json!({"interfaces": {"defaultRoute": true}, "upstream": {"peers": ["border"]}, "rules": rules});
        match crate::admit_filter(&XdpFilter::new("f", serde_json::from_value(spec).unwrap())) {
            Ok(filter) => {
                Vec::from_iter(filter.upstream.unwrap().rules.iter().map(ToString::to_string)).join("; ")
            }
            Err(errors) => errors[0].to_string(),
        }
    }

    #[test]
    fn a_rule_is_announced_only_in_the_families_that_it_matches() {
        for (matches, expected) in [
            (
                json!({"fragments": ["Any"]}),
                "203.0.113.0/24 fragment First,Later; destination 2001:db8::1/128 fragment First,Later",
            ),
            (json!({"sources": {"cidrs": ["192.0.2.1"]}}), "203.0.113.0/24 source 192.0.2.1/32"),
            (json!({"icmp": [{"family": "IPv6", "type": 128}]}), "2001:db8::1/128 protocol 58 icmp-type 128"),
            (
                json!({"etherTypes": ["IPv4"], "protocols": ["TCP"], "destinationPorts": ["80-81"], "tcpFlags": {"set": ["SYN"], "unset": ["ACK"]}}),
                "203.0.113.0/24 protocol 6 destination-port 80-81 tcp-flags SYN,!ACK",
            ),
        ] {
            assert_eq!(announced("Count", matches), format!("destination {expected}"));
        }
    }

    #[test]
    fn a_rule_that_would_drop_other_packets_upstream_is_rejected() {
        let many = json!({"cidrs": Vec::from_iter((0..17).map(|host| format!("192.0.2.{}", 2 * host)))});
        for (first, matches, expected) in [
            ("Pass", json!({}), "spec.rules[1]: FlowSpec cannot exempt"),
            ("Reject", json!({}), "spec.rules[0].action: a router cannot answer"),
            ("Count", json!({"destinations": {"cidrs": ["0.0.0.0/0"]}}), "match.destinations"),
            ("Count", json!({"sources": {"except": ["192.0.2.1"]}}), "express except"),
            ("Count", json!({"sources": {"sets": ["bad"]}}), "address sets"),
            ("Count", json!({"protocols": ["SCTP"], "sourcePorts": ["9"]}), "only TCP or UDP"),
            ("Count", json!({"sources": many, "destinations": many}), "more than 256"),
        ] {
            let error = announced(first, matches);
            assert!(error.contains(expected), "{error}");
        }
    }
}
