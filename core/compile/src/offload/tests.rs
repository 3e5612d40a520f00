//! Tests the shape of the generated filters. The `kernels` tests compare their verdicts with the interpreter's.
#![expect(clippy::single_range_in_vec_init, reason = "a rule matches a list of ranges")]

use std::net::IpAddr;

use sluice_plan::flower::{Fragment, Tag};
use sluice_plan::{Exception, Failsafe};
use sluice_policy::{
    Action, FragmentKind, Hook, LaterFragments, Malformed, Match, Mode, NO_VLAN, PortRange, PrefixSet, Rule,
    Sparing,
};

use super::*;
use crate::offload::product::{IPV4, IPV6, TCP, UDP, port};

fn filter(matches: impl IntoIterator<Item = Match>) -> Filter {
    let (action, mode, later_fragments) = (Action::Drop, Mode::Enforce, LaterFragments::NoMatch);
    let rule = |matches| Rule {
        name: "rule".to_owned(),
        action,
        mode,
        later_fragments,
        matches,
        sparing: Sparing::Nothing,
        logging: Default::default(),
    };
    Filter {
        object: Default::default(),
        nodes: Default::default(),
        interfaces: Default::default(),
        attach: Default::default(),
        hook: Hook::Xdp,
        mode,
        priority: 0,
        default_action: Action::Next,
        malformed: Malformed::Pass,
        allow_established: false,
        rules: matches.into_iter().map(rule).collect(),
        expires: None,
        rollout: None,
        steering: Vec::new(),
        upstream: None,
        standby: None,
    }
}

fn udp_from(first: u16, last: u16) -> Match {
    Match { protocols: vec![UDP], source_ports: vec![PortRange { first, last }], ..Match::default() }
}

fn untagged_from(prefix: &str) -> Match {
    let sources = Some(PrefixSet { v4: vec![prefix.parse().unwrap()], ..PrefixSet::default() });
    Match { sources, outer_vlan: vec![NO_VLAN..=NO_VLAN], ..Match::default() }
}

fn paths(filter: &Filter) -> Vec<String> {
    compile(filter).unwrap_err().into_iter().map(|unsupported| unsupported.path).collect()
}

fn passes(config: &Failsafe, addresses: &[IpAddr], matches: Match) -> Vec<FlowerFilter> {
    let all = failsafe(config, addresses, &["192.0.2.9:9443".parse().unwrap()]);
    needed(all, &compile(&filter([matches])).unwrap())
}

#[test]
fn a_rule_covers_both_families_with_and_without_a_tag() {
    let filters = compile(&filter([untagged_from("10.0.0.0/8"), udp_from(123, 123)])).unwrap();
    let summary: Vec<_> = filters.iter().map(|one| (one.rule, one.ether_type.unwrap(), one.tag)).collect();
    let ntp = [(1, IPV4, Tag::Absent), (1, IPV4, Tag::AnyId), (1, IPV6, Tag::Absent), (1, IPV6, Tag::AnyId)];
    assert_eq!(summary, [&[(0, IPV4, Tag::Absent)][..], &ntp].concat());
    assert!(filters[1..].iter().all(|one| (one.protocol, one.source_port) == (Some(UDP), port(123))));
}

#[test]
fn only_filters_that_accept_port_zero_exclude_fragments() {
    let filters = compile(&filter([udp_from(0, 2)])).unwrap();
    let fragments: Vec<_> = filters[..2].iter().map(|one| one.fragment).collect();
    assert_eq!(fragments, [Some(Fragment::Whole), None]);
}

#[test]
fn unsupported_settings_are_named() {
    let mut all = filter([udp_from(1, 1), udp_from(2, 2)]);
    (all.mode, all.default_action, all.malformed) = (Mode::Audit, Action::Drop, Malformed::Drop);
    all.allow_established = true;
    (all.rules[0].action, all.rules[0].mode) = (Action::Count, Mode::Audit);
    all.rules[1].later_fragments = LaterFragments::Drop;
    all.rules.insert(0, Rule::allow_cluster(Hook::Xdp));
    let fields = "mode defaultAction malformed allowEstablished allowCluster rules[0].action rules[0].mode \
                  rules[1].laterFragments";
    assert_eq!(paths(&all), fields.split(' ').map(|field| format!("spec.{field}")).collect::<Vec<_>>());
}

#[test]
fn unsupported_fields_and_values_are_named() {
    let set = Some(PrefixSet { sets: vec!["scanners".to_owned()], ..PrefixSet::default() });
    for (matches, field) in [
        (Match { destinations: set, ..Match::default() }, "destinations.sets"),
        (Match { length: vec![0..=63], ..Match::default() }, "length"),
        (Match { inner_vlan: vec![5..=5], ..Match::default() }, "vlans.inner"),
        (Match { outer_vlan: vec![NO_VLAN..=NO_VLAN], ..Match::default() }, "vlans.outer"),
        (Match { ether_types: vec![0x8100], ..Match::default() }, "etherTypes"),
        (Match { fragments: vec![FragmentKind::Any], ..Match::default() }, "fragments"),
        (Match { protocols: Vec::new(), ..udp_from(53, 53) }, "protocols"),
        (Match { protocols: vec![UDP, 136], ..udp_from(53, 53) }, "protocols"),
    ] {
        assert_eq!(paths(&filter([Match::default(), matches])), [format!("spec.rules[1].match.{field}")]);
    }
}

#[test]
fn the_limit_counts_all_rules_and_applies_before_expansion() {
    let vlans = |last| Match { outer_vlan: vec![1..=last], ..Match::default() };
    assert_eq!(compile(&filter([vlans(1000), vlans(24)])).unwrap().len(), MAX_FILTERS);
    assert_eq!(paths(&filter([vlans(1000), vlans(25)])), ["spec.rules[1].match"]);
    let ports = vec![PortRange { first: 1, last: 65534 }; 64];
    let huge =
        Match { protocols: vec![TCP], source_ports: ports.clone(), destination_ports: ports, ..vlans(4000) };
    assert!(compile(&filter([huge])).unwrap_err()[0].message.contains("29491200000 flower filters"));
}

#[test]
fn only_overlapping_pass_filters_are_needed() {
    let (mut config, node) = (Failsafe::default(), ["198.51.100.1".parse().unwrap()]);
    let bfd = passes(&config, &node, udp_from(123, 123));
    assert_eq!(bfd.iter().map(|pass| pass.destination_port).collect::<Vec<_>>(), [port(3784); 2]);
    config.disabled.insert(Exception::Bfd);
    assert_eq!(passes(&config, &node, udp_from(123, 123)), []);

    let has_replies = |prefix| {
        passes(&config, &node, untagged_from(prefix)).iter().any(|pass| pass.source_port == port(9443))
    };
    assert!(has_replies("192.0.2.0/24") && !has_replies("203.0.113.0/24"));
}

#[test]
fn bnxt_is_refused_only_if_a_pass_filter_is_needed() {
    let (mut config, node) = (Failsafe::default(), ["198.51.100.1".parse().unwrap()]);
    let drops = compile(&filter([udp_from(123, 123)])).unwrap();
    let all = |config: &Failsafe| [passes(config, &node, udp_from(123, 123)), drops.clone()].concat();
    assert!(check_driver("bnxt_en", &all(&config)).unwrap_err().contains("bnxt_en ignores tc priorities"));
    assert_eq!(check_driver("mlx5_core", &all(&config)), Ok(()));
    config.disabled.insert(Exception::Bfd);
    assert_eq!(check_driver("bnxt_en", &all(&config)), Ok(()));
}

#[test]
fn many_node_addresses_share_one_filter_per_port() {
    let ssh = |count: u8| -> Vec<_> {
        let addresses: Vec<IpAddr> = (0..count).map(|host| [198, 51, 100, host].into()).collect();
        let all = passes(&Failsafe::default(), &addresses, untagged_from("10.0.0.0/8"));
        all.iter()
            .filter(|pass| pass.destination_port == port(22))
            .map(|pass| pass.destination.is_some())
            .collect()
    };
    assert_eq!((ssh(8), ssh(9)), (vec![true; 8], vec![false]));
}
