//! FlowSpec rules with BIRD as the router.

use sluice_bgp::{Preference, Wanted};
use sluice_plan::FlowFragment::{First, Later};
use sluice_plan::FlowRule;

use crate::bird::{Bird, EXTERNAL};
use crate::harness::{IPV4, Speaker, routes, wait_for, wanted};
use crate::rules::{VIPS, to, with_every_component};

const RULES: &str = "show route table flows4 table flows6 all";

fn start_bird(neighbour: &str) -> Option<Bird> {
    let channel = |ip| format!("flow{ip} {{ import all; export none; validate on; base table master{ip}; }}");
    Bird::start(&format!("{neighbour}; {}; {}", channel(4), channel(6)))
}

#[track_caller]
fn wait_for_count(bird: &Bird, text: &str, count: usize) {
    wait_for(|| bird.ask(RULES), |answer| answer.contains("ready") && answer.matches(text).count() == count);
}

/// Counts rules by their action, a traffic rate of 0.
#[track_caller]
fn wait_for_rules(bird: &Bird, count: usize) {
    wait_for_count(bird, "(generic, 0x80060000, 0x0)", count);
}

#[test]
fn every_component_is_announced_and_withdrawn_within_one_session() {
    let Some(bird) = start_bird(EXTERNAL) else { return };
    let speaker = Speaker::start(wanted(IPV4, |_| {}));
    bird.wait_for_routes(2);
    speaker.edit(|peer| peer.flow_rules = with_every_component());
    let tcp = "6; dport 80,8000..8080; sport 0..1023; tcp flags 0x3/0x3 && 0x0/0x14; length 40..1500; dscp 63; \
               fragment 0x0/0x6;";
    let icmp = "icmp type 3; icmp code 1..255; fragment first_fragment;";
    bird.wait(
        RULES,
        &[
            &format!("{{ dst 198.18.0.1/32; src 203.0.113.128/25; proto {tcp} }}"),
            &format!("{{ dst 198.18.0.1/32; proto 1; {icmp} }}"),
            &format!("{{ dst 2001:db8:1::1/128; src 2001:db8:8000::/33; next header {tcp} }}"),
            &format!("{{ dst 2001:db8:1::1/128; next header 58; {icmp} }}"),
        ],
    );
    wait_for_rules(&bird, 4);
    speaker.wait(|status| status.flow_rules == with_every_component() && status.announced == 2);
    speaker.edit(|peer| peer.attributes.large_communities = vec![[1, 2, 3]]);
    wait_for_count(&bird, "(1, 2, 3)", 4);
    speaker.edit(|peer| peer.flow_attributes = Some(Default::default()));
    wait_for_count(&bird, "(1, 2, 3)", 0);
    wait_for_rules(&bird, 4);

    speaker.edit(|peer| peer.flow_rules.clear());
    wait_for_rules(&bird, 0);
    speaker.wait(|status| status.flow_rules.is_empty() && status.drops == 0);
}

#[test]
fn rules_are_valid_once_their_destination_is_announced() {
    let Some(bird) = start_bird(EXTERNAL) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| {
        (peer.routes, peer.flow_rules) = (Default::default(), VIPS.map(to).into());
    }));
    wait_for_count(&bird, "unreachable", 2);
    speaker.edit(|peer| peer.routes = routes(1, Preference::Normal));
    wait_for_count(&bird, "unreachable", 0);
    wait_for_rules(&bird, 2);
}

#[test]
fn internal_rules_need_no_next_hop_and_end_with_the_peer() {
    let Some(bird) = start_bird("neighbor 192.0.2.2 as 64512") else { return };
    let mut wanted =
        wanted(IPV4, |peer| (peer.config.local_asn, peer.flow_rules) = (64512, VIPS.map(to).into()));
    wanted.other_family.clear();
    let speaker = Speaker::start(wanted);
    wait_for_rules(&bird, 2);
    speaker.wanted.send_replace(Wanted::default());
    wait_for_rules(&bird, 0);
}

#[test]
fn restart_keeps_rules_until_the_state_is_complete() {
    let Some(bird) = start_bird(EXTERNAL) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| peer.flow_rules = with_every_component()));
    wait_for_rules(&bird, 4);
    speaker.stop();
    let fewer = wanted(IPV4, |peer| {
        peer.flow_rules = with_every_component().into_iter().step_by(2).collect();
        peer.attributes.communities = vec![7];
    });
    let speaker = Speaker::start(Wanted { is_complete: false, ..fewer });
    wait_for_count(&bird, "(0,7)", 2);
    wait_for_rules(&bird, 4);
    assert_eq!(bird.removals(), 0);
    speaker.wanted.send_modify(|wanted| wanted.is_complete = true);
    wait_for_rules(&bird, 2);
    assert_eq!(bird.removals(), 2);
}

#[test]
fn invalid_rule_is_skipped_and_reported() {
    let Some(bird) = start_bird(EXTERNAL) else { return };
    let speaker =
        Speaker::start(wanted(IPV4, |peer| peer.flow_rules = [to("10.0.0.1/8"), to(VIPS[0])].into()));
    wait_for_rules(&bird, 1);
    assert_eq!(speaker.wait_for_upstream_failure("host bits").flow_rules, [to(VIPS[0])].into());
    speaker.edit(|peer| _ = peer.flow_rules.pop_first());
    speaker.wait(|status| status.upstream_failure.is_none() && status.drops == 0);
}

#[test]
fn shared_part_outlives_one_of_its_rules() {
    let Some(bird) = start_bird(EXTERNAL) else { return };
    let rule = |last, fragments| FlowRule {
        dscp: (1..=last).map(|value| (value, value)).collect(),
        fragments,
        ..to(VIPS[0])
    };
    let rules = [rule(5, vec![First, Later]), rule(7, vec![Later, First])];
    let speaker = Speaker::start(wanted(IPV4, |peer| peer.flow_rules = rules.into()));
    bird.wait(RULES, &["dscp 1,2,3,4,5;", "dscp 6,7;"]);
    speaker.edit(|peer| _ = peer.flow_rules.pop_last());
    wait_for_rules(&bird, 1);
    bird.wait(RULES, &["dscp 1,2,3,4,5;"]);
    assert_eq!(bird.removals(), 1);
}

#[test]
fn router_without_flowspec_gets_only_the_routes() {
    let Some(bird) = Bird::start(EXTERNAL) else { return };
    let speaker = Speaker::start(wanted(IPV4, |peer| peer.flow_rules = VIPS.map(to).into()));
    bird.wait_for_routes(2);
    let status = speaker.wait_for_upstream_failure("did not negotiate IPv4 FlowSpec");
    assert_eq!((status.flow_rules.len(), status.drops), (0, 0));
    assert!(status.upstream_failure.unwrap().ends_with("(1 more not announced)"));
}
