//! Tests the warnings about rules with `dns`, `p0f` and `pcap`.

use std::assert_matches;

use sluice_lint::{LintContext, Warning, lint};
use sluice_problem::Reason;

const LINUX: &str = "'*:64:0:*:mss*20,10:mss,sok,ts,nop,ws:df,id+:0'";
const BARE: &str = "'4:64:0:0:512,0:::0'";

/// Lints a filter whose rules have these fields besides their names.
fn warnings(rules: &[String], reason: Reason) -> Vec<Warning> {
    let rules: Vec<String> =
        rules.iter().enumerate().map(|(at, rule)| format!("{{name: r{at}, {rule}}}")).collect();
    let text = format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: f}}\n\
         spec: {{interfaces: {{names: [eth0]}}, rules: [{}]}}",
        rules.join(", ")
    );
    let filter = sluice_admit::filter_from_yaml(&text);
    let around = LintContext { failsafe: &Default::default(), node_addresses: &[], before: &[] };
    lint(&filter, &around).into_iter().filter(|warning| warning.reason == reason).collect()
}

fn is_last_shadowed(matches: &[&str]) -> bool {
    let rule = |fields: &&str| format!("action: Drop, match: {{{fields}}}");
    let rules: Vec<String> = matches.iter().map(rule).collect();
    let last = Some(format!("r{}", rules.len() - 1));
    warnings(&rules, Reason::Shadowed).iter().any(|warning| warning.rule == last)
}

#[test]
fn a_pattern_is_shadowed_by_rules_that_match_at_least_as_much() {
    for matches in [
        &["protocols: [UDP]", "dns: {names: [a.uk], malformed: true}"][..],
        &["dns: {names: [a.uk]}", "dns: {names: [a.uk]}, destinationPorts: ['53']"],
        &["dns: {names: [b.uk, a.uk]}", "dns: {names: [a.uk], types: [A]}"],
        &["dns: {names: [a.uk]}", "dns: {names: [a.uk], ignoreCase: false}"],
        &["dns: {types: [A, ANY]}", "dns: {names: [a.uk], types: [A]}"],
        &["dns: {names: [a.uk], malformed: true}", "dns: {malformed: true}"],
        &["dns: {names: [a.uk]}", "dns: {names: [b.uk]}", "dns: {names: [a.uk, b.uk]}"],
        &["tcpFlags: {set: [SYN], unset: [ACK]}", &format!("p0f: [{LINUX}]")],
        &[&format!("p0f: [{LINUX}, {BARE}]"), &format!("p0f: [{BARE}]")],
        &["pcap: udp port 123", "pcap: udp port 123, ttl: ['1']"],
    ] {
        assert!(is_last_shadowed(matches), "{matches:?}");
    }
}

#[test]
fn a_pattern_shadows_no_rule_that_can_match_more() {
    for matches in [
        &["dns: {names: ['**']}", "dns: {malformed: true}", "protocols: [UDP]"][..],
        &["dns: {names: [a.uk]}", "dns: {names: [a.uk, b.uk]}"],
        &["dns: {names: [a.uk], types: [A]}", "dns: {names: [a.uk]}"],
        &["dns: {names: [a.uk], ignoreCase: false}", "dns: {names: [a.uk]}"],
        &["dns: {names: [a.uk]}", "dns: {names: [a.uk], malformed: true}"],
        &["dns: {malformed: true}", "dns: {names: [a.uk], malformed: true}"],
        &[
            "dns: {names: [a.uk], types: [A]}",
            "dns: {names: [b.uk], types: [MX]}",
            "dns: {names: [a.uk], types: [MX]}",
        ],
        &["protocols: [TCP]", "dns: {names: [a.uk]}"],
        &[&format!("p0f: [{LINUX}]"), "tcpFlags: {set: [SYN], unset: [ACK, FIN, RST]}"],
        &[&format!("p0f: [{LINUX}]"), &format!("p0f: [{BARE}]")],
        &["pcap: udp port 123", "pcap: udp"],
        &["pcap: udp port 123", "protocols: [UDP]"],
        &["protocols: [UDP]", "pcap: tcp"],
    ] {
        assert!(!is_last_shadowed(matches), "{matches:?}");
    }
}

#[test]
fn a_lone_expression_does_not_match_everything() {
    let rules = ["action: Drop, match: {pcap: arp}".to_owned(), "action: Pass".to_owned()];
    assert_eq!(warnings(&rules, Reason::MatchesEverything), []);
}

#[test]
fn a_dropping_dns_rule_needs_a_port() {
    for (rule, says) in [
        ("action: Drop, match: {dns: {names: [a.uk]}}", Some("can match other protocols")),
        ("action: Drop, match: {dns: {malformed: true}}", Some("nearly all other UDP traffic")),
        ("action: Drop, match: {dns: {malformed: true}, destinationPorts: ['53']}", None),
        ("action: Drop, match: {dns: {malformed: true}, sourcePorts: ['53']}", None),
        ("action: Drop, match: {dns: {malformed: true}, pcap: port 53}", None),
        ("action: Count, match: {dns: {malformed: true}}", None),
    ] {
        let found = warnings(&[rule.to_owned()], Reason::DnsWithoutPort);
        assert_eq!(found.len(), usize::from(says.is_some()), "{rule}");
        assert!(says.is_none_or(|says| found[0].message.contains(says)), "{found:?}");
    }
}

#[test]
fn a_passing_expression_does_not_hide_that_the_node_is_cut_off() {
    let text = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: f}, spec: {interfaces: {names: [eth0]}, \
                defaultAction: Drop, allowEstablished: false, rules: [{name: web, action: Pass, match: {pcap: tcp dst port 443}}]}}";
    let filter = sluice_admit::filter_from_yaml(text);
    let found =
        lint(&filter, &LintContext { failsafe: &Default::default(), node_addresses: &[], before: &[] });
    assert_matches!(&found[..], [one] if one.reason == Reason::AllowListIncomplete && one.message.contains("DNS replies"));
    assert!(sluice_lint::cluster_warning(&filter, &[], &Default::default()).is_some());
}
