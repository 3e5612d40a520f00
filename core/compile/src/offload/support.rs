//! Finds the parts of a filter that flower cannot express.

use sluice_policy::{
    Action, Filter, FragmentKind, LaterFragments, Malformed, Match, Mode, NO_VLAN, Patterns, PrefixSet, Rule,
};

use crate::offload::Unsupported;
use crate::offload::product::TAG_TYPES;
use crate::offload::rule::{PORT_PROTOCOLS, is_ip_only};

const MOVE: &str = "move the rule to a filter that is not offloaded";
/// DCCP and UDP-Lite have ports that flower does not read.
const UNREAD_PORT_PROTOCOLS: [u8; 2] = [33, 136];

struct Findings {
    /// The path of the object whose fields are being checked.
    prefix: String,
    unsupported: Vec<Unsupported>,
}

impl Findings {
    fn reject_if(&mut self, condition: bool, field: &str, problem: &str, fix: &str) {
        if condition {
            let path = format!("{}.{field}", self.prefix);
            self.unsupported.push(Unsupported { path, message: format!("{problem}: {fix}") });
        }
    }
}

pub(crate) fn check(filter: &Filter) -> Vec<Unsupported> {
    let mut findings = Findings { prefix: "spec".to_owned(), unsupported: Vec::new() };
    let other_mode = "or use another attach.mode";
    for (is_unsupported, field, supported_value) in [
        (filter.mode != Mode::Enforce, "mode", "Enforce"),
        (filter.default_action != Action::Next, "defaultAction", "Next"),
        (filter.malformed != Malformed::Pass, "malformed", "Pass"),
        (filter.allow_established, "allowEstablished", "false"),
        (filter.cluster_field() == Some("allowCluster"), "allowCluster", "false"),
        (filter.cluster_field() == Some("skipCluster"), "skipCluster", "false"),
    ] {
        let problem = format!("this value of {field} cannot be offloaded");
        findings.reject_if(
            is_unsupported,
            field,
            &problem,
            &format!("set it to {supported_value}, {other_mode}"),
        );
    }
    for (index, rule) in filter.spec_rules().iter().enumerate() {
        findings.prefix = format!("spec.rules[{index}]");
        check_rule(rule, &mut findings);
        findings.prefix.push_str(".match");
        check_unreadable_fields(&rule.matches, &mut findings);
        check_values(&rule.matches, &mut findings);
    }
    findings.unsupported
}

fn check_rule(rule: &Rule, findings: &mut Findings) {
    let is_drop = matches!(rule.action, Action::Drop);
    findings.reject_if(!is_drop, "action", "only the action Drop can be offloaded", MOVE);
    findings.reject_if(rule.mode != Mode::Enforce, "mode", "a rule in Audit cannot be offloaded", MOVE);
    findings.reject_if(
        is_drop && rule.matches.has_layer4_fields() && rule.later_fragments != LaterFragments::NoMatch,
        "laterFragments",
        "only NoMatch can be offloaded",
        "remove laterFragments, and add a rule with fragments: [Later]",
    );
}

/// Rejects the fields for which flower has no key. The exhaustive pattern makes the compiler report a new field.
fn check_unreadable_fields(matches: &Match, findings: &mut Findings) {
    let Match {
        sources,
        destinations,
        inner_vlan,
        length,
        ip_options,
        extension_headers,
        payload,
        patterns,
        source_macs: _,
        destination_macs: _,
        outer_vlan: _,
        ether_types: _,
        protocols: _,
        source_ports: _,
        destination_ports: _,
        tcp_flags: _,
        icmp: _,
        hop_limit: _,
        dscp: _,
        ecn: _,
        fragments: _,
    } = matches;
    let Patterns { dns, p0f, pcap, queues, connection } = patterns;
    let has_sets = |side: &Option<PrefixSet>| side.as_ref().is_some_and(|side| !side.sets.is_empty());
    for (is_set, field, subject) in [
        (has_sets(sources), "sources.sets", "address sets"),
        (has_sets(destinations), "destinations.sets", "address sets"),
        (!inner_vlan.is_empty(), "vlans.inner", "the inner VLAN tag"),
        (!length.is_empty(), "length", "the packet length"),
        (!ip_options.is_empty(), "ipOptions", "IPv4 options"),
        (!extension_headers.is_empty(), "extensionHeaders", "IPv6 extension headers"),
        (!payload.is_empty(), "payload", "payload, tcpWindow or ipId"),
        (dns.is_some(), "dns", "DNS questions"),
        (!p0f.is_empty(), "p0f", "p0f signatures"),
        (pcap.is_some(), "pcap", "tcpdump expressions"),
        (!queues.is_empty(), "queues", "receive queues"),
        (connection.is_some(), "connection", "the state of a connection"),
    ] {
        findings.reject_if(is_set, field, &format!("an offloaded rule cannot match {subject}"), MOVE);
    }
}

/// Rejects the values that flower cannot match in fields that it otherwise supports.
fn check_values(matches: &Match, findings: &mut Findings) {
    let lists_any = |protocols: &[u8]| matches.protocols.iter().any(|protocol| protocols.contains(protocol));
    let is_tcp_only = matches.tcp_flags.is_some();
    // Ports without a listed protocol apply to every protocol that has ports.
    let covers_all_port_protocols = !lists_any(&PORT_PROTOCOLS);
    let covers_dccp_or_udp_lite = covers_all_port_protocols || lists_any(&UNREAD_PORT_PROTOCOLS);
    let may_need_unread_ports = matches.has_ports() && !is_tcp_only && covers_dccp_or_udp_lite;
    findings.reject_if(
        may_need_unread_ports,
        "protocols",
        "an offloaded rule cannot match the ports of UDP-Lite and DCCP",
        "list the protocols from TCP, UDP and SCTP",
    );
    findings.reject_if(
        matches.fragments.iter().any(|kind| *kind != FragmentKind::Later),
        "fragments",
        "an offloaded rule can match only later fragments",
        &format!("write fragments: [Later], or {MOVE}"),
    );
    findings.reject_if(
        matches.ether_types.iter().any(|ether_type| TAG_TYPES.contains(ether_type)),
        "etherTypes",
        "an offloaded rule cannot match a third VLAN tag",
        MOVE,
    );
    let matches_untagged = matches.outer_vlan.iter().any(|ids| ids.contains(&NO_VLAN));
    let matches_any_ether_type = matches.ether_types.is_empty() && !is_ip_only(matches);
    findings.reject_if(
        matches_untagged && matches_any_ether_type,
        "vlans.outer",
        "an offloaded rule can match untagged frames only by their EtherType",
        "add etherTypes",
    );
}
