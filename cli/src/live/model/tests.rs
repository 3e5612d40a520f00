//! Tests of the model.

use sluice_proto::v1::Mitigation;

use super::fixtures::*;
use super::*;
use crate::live::view::Talker;

#[test]
fn the_view_joins_counters_with_attacks_rollouts_and_backends() {
    let view = busy_fleet().view();
    let traffic = view.traffic.unwrap();
    assert_eq!(
        (traffic.received_pps, traffic.dropped_pps, traffic.redirected_pps),
        (Some(5_000.0), 850.0, 7.0)
    );
    assert_eq!(
        (view.rules[0].rule.as_str(), view.rules[0].pps, view.rules[0].bps),
        ("rule-39", Some(40.0), Some(32_000.0))
    );
    for rule in &view.rules {
        let has_source = rule.samples.iter().any(|sample| sample.packet.contains("198.51.100.7"));
        assert_eq!(has_source, rule.rule == "rule-1", "{rule:?}");
        let has_passed = rule.samples.iter().any(|sample| sample.packet.contains("203.0.113.5"));
        assert_eq!(has_passed, rule.rule == "to-socket", "{rule:?}");
    }
    let attacks: Vec<_> =
        view.attacks.iter().map(|attack| (attack.name.as_str(), attack.matched_pps)).collect();
    assert_eq!(attacks, [("ntp", Some(30.0)), ("old", None)]);
    let backends: Vec<_> =
        view.balancers[0].backends.iter().map(|backend| (backend.address.as_str(), backend.pps)).collect();
    assert_eq!(backends, [("192.0.2.12", Some(0.0)), ("192.0.2.11", Some(15.0))]);
    assert_eq!(view.balancers[0].backends[0].unhealthy.as_deref(), Some("refused"));
    assert_eq!(view.policies.iter().map(|policy| policy.name.as_str()).collect::<Vec<_>>(), ["edge", "web"]);
}

#[test]
fn a_steady_rate_stays_flat_whenever_the_agent_reports() {
    for (report_ms, query_ms) in [(1_000, 1_500), (1_000, 2_000), (5_000, 2_000)] {
        let mut model = Model::default();
        for now_ms in (10_000..40_000).step_by(query_ms) {
            model.update(now_ms, steady(now_ms / report_ms * report_ms));
        }
        let rates = drop_rates(&model);
        assert!(rates[3..].iter().all(|rate| *rate == Some(1_000.0)), "{report_ms} {query_ms}: {rates:?}");
    }
}

#[test]
fn a_stalled_agent_causes_a_gap_and_no_spike() {
    let mut model = Model::default();
    for (now, reported) in [(2, 2), (4, 4), (6, 4), (10, 4)] {
        model.update(now * 1_000, steady(reported * 1_000));
    }
    assert!(model.view().notices[0].message.starts_with("no new counts from edge-1;"));
    // The agent catches up. Then its node goes idle.
    [40, 100].into_iter().for_each(|now| model.update(now * 1_000, steady(40_000)));
    assert_eq!(drop_rates(&model), [None, Some(1_000.0), Some(1_000.0), None, Some(1_000.0), Some(0.0)]);
    assert!(model.view().notices.is_empty());
}

#[test]
fn a_disconnected_node_has_unknown_rates() {
    let mut model = Model::default();
    for now_ms in [2_000, 4_000] {
        let mut silent = steady(1_000);
        silent.nodes.as_mut().unwrap().nodes[0].connected = false;
        model.update(now_ms, silent);
    }
    assert_eq!((model.view().traffic, model.view().rules[0].pps), (None, None));
    [6_000, 8_000].into_iter().for_each(|now_ms| model.update(now_ms, steady(now_ms)));
    assert_eq!(drop_rates(&model), [None, None, None, Some(1_000.0)]);
}

#[test]
fn a_node_that_sends_drop_samples_never_shows_as_idle() {
    let mut model = Model::default();
    model.update(2_000, steady(1_000));
    model.add_drops(3_000, samples("flood", ["192.0.2.9".to_owned()]));
    model.update(4_000, steady(1_000));
    assert_eq!((model.view().traffic, model.view().rules[0].pps), (None, None));
}

#[test]
fn old_totals_never_count_as_traffic() {
    let mut model = Model::default();
    model.update(900_000, steady(900_000));
    // The agent has not reported to the new leader yet.
    model.update(902_000, answers(902_000, None, vec![dropped("flood", 0)]));
    model.update(904_000, steady(904_000));
    // A policy with a long past becomes visible.
    let counters = vec![dropped("flood", 906_000), dropped("other", 500_000)];
    model.update(906_000, answers(906_000, Some(1_812_000), counters));
    // The node reboots.
    model.update(908_000, answers(908_000, Some(10), vec![dropped("flood", 5)]));
    assert_eq!(drop_rates(&model), [None, Some(0.0), None, Some(1_000.0), Some(0.0)]);
}

#[test]
fn an_outage_keeps_the_last_data_and_leaves_a_gap() {
    let mut model = Model::default();
    [2_000, 4_000].into_iter().for_each(|now_ms| model.update(now_ms, steady(now_ms)));
    model.lose_operator(6_000, "no operator".to_owned());
    let view = model.view();
    assert_eq!((view.operator.error.as_deref(), view.operator.answered_ms), (Some("no operator"), 4_000));
    assert_eq!((view.nodes.len(), view.rules.len()), (1, 1));
    [8_000, 10_000].into_iter().for_each(|now_ms| model.update(now_ms, steady(now_ms)));
    assert_eq!(model.view().operator.error, None);
    assert_eq!(drop_rates(&model), [None, Some(1_000.0), None, None, Some(1_000.0)]);
}

#[test]
fn a_denial_removes_its_part_and_a_failure_keeps_it() {
    let view = tenant().view();
    assert!(view.nodes.is_empty() && view.attacks.is_empty());
    assert_eq!(
        view.notices.iter().map(|notice| notice.part).collect::<Vec<_>>(),
        [Part::Nodes, Part::Attacks]
    );
    assert_eq!(view.traffic.map(|traffic| (traffic.received_pps, traffic.dropped_pps)), Some((None, 100.0)));

    let mut model = busy_fleet();
    model.update(3_000, Answers { mitigations: failure(Cause::Failed), ..steady(3_000) });
    assert_eq!((model.view().active_attacks().count(), model.view().notices.len()), (1, 1));
}

#[test]
fn an_unreadable_mitigation_is_reported() {
    let mut model = Model::default();
    let mitigations = vec![Mitigation::default(), mitigation("ntp", None)];
    model.update(
        0,
        Answers { mitigations: Ok(ListMitigationsResponse { mitigations, paused: false }), ..steady(0) },
    );
    assert_eq!(model.view().attacks.len(), 1);
    assert!(model.view().notices[0].message.contains("cannot read 1 of the mitigations"));
}

#[test]
fn sources_are_weighted_by_the_drop_rate_of_their_rule() {
    let mut model = Model::default();
    let totals = |second: u64| {
        let counters = vec![
            dropped("flood", 8_000 * second),
            dropped("scan", 30 * second),
            dropped("spoofed", 90_000 * second),
        ];
        answers(second as i64 * 1_000, Some(100_000 * second), counters)
    };
    model.update(1_000, totals(1));
    model.add_drops(
        1_500,
        samples("flood", [1, 1, 1, 2].repeat(3).iter().map(|host| format!("198.51.100.{host}"))),
    );
    model.add_drops(1_500, samples("scan", vec!["192.0.2.9".to_owned(); 20]));
    model.add_drops(1_500, samples("spoofed", (0..10).map(|network| format!("10.0.{network}.1"))));
    model.update(2_000, totals(2));
    let sources = model.view().sources;
    let rounded =
        |source: &crate::live::view::Source| (source.source.clone(), source.estimated_pps.map(f64::round));
    let expected = [
        ("198.51.100.1", Some(6_000.0)),
        ("198.51.100.2", Some(2_000.0)),
        ("192.0.2.9", Some(30.0)),
        ("10.0.0.1", None),
    ];
    assert_eq!(
        sources.addresses[..4].iter().map(rounded).collect::<Vec<_>>(),
        expected.map(|(source, pps)| (source.to_owned(), pps))
    );
    assert_eq!(rounded(&sources.networks[0]), ("198.51.100.0/24".to_owned(), Some(8_000.0)));
    assert_eq!((sources.samples, sources.distinct), (42, 13));
    model.update(12_000, totals(12));
    assert_eq!(model.view().sources.samples, 0);
}

#[test]
fn a_few_heavy_samples_outweigh_many_light_ones() {
    let mut model = Model::default();
    model.update(1_000, steady(1_000));
    for (source, count, weight) in [("198.51.100.1", 20, 2), ("198.51.100.2", 5, 32)] {
        let mut batch = samples("flood", vec![source.to_owned(); count]);
        batch.drops.iter_mut().flat_map(|drop| &mut drop.sample).for_each(|sample| sample.weight = weight);
        model.add_drops(1_500, batch);
    }
    model.update(2_000, steady(2_000));
    let sources = model.view().sources.addresses;
    let estimates: Vec<_> =
        sources.iter().map(|source| (source.source.as_str(), source.estimated_pps)).collect();
    assert_eq!(estimates, [("198.51.100.2", Some(800.0)), ("198.51.100.1", Some(200.0))]);
}

#[test]
fn all_traffic_is_summed_over_nodes_and_averaged_over_time() {
    let mut model = Model::default();
    let web = "ip src=192.0.2.1 dst=203.0.113.1 / tcp dport=443";
    let telnet = "ip src=192.0.2.2 dst=203.0.113.1 / tcp dport=23";
    model.update(1_000, steady(1_000));
    model.add_drops(1_100, traffic("edge-1", &[(web, 100), (telnet, 50)]));
    model.add_drops(1_500, traffic("edge-1", &[]));
    model.add_drops(1_500, traffic("edge-2", &[(web, 25), ("ip src=192.0.2.3 dst=203.0.113.2 / icmp", 1)]));
    model.update(2_000, steady(2_000));
    let view = model.view();
    let rows = |talkers: &[Talker]| -> Vec<String> {
        talkers
            .iter()
            .map(|talker| {
                format!("{} {} {}", talker.name, talker.estimated_pps.unwrap(), talker.dropped_share)
            })
            .collect()
    };
    assert_eq!(rows(&view.all_traffic.sources), ["192.0.2.1 300 0", "192.0.2.2 100 1", "192.0.2.3 4 0"]);
    assert_eq!(rows(&view.all_traffic.targets), ["203.0.113.1 400 0.25", "203.0.113.2 4 0"]);
    assert_eq!(rows(&view.all_traffic.ports), ["TCP 443 300 0", "TCP 23 100 1", "ICMP 4 0"]);
    assert_eq!(view.all_traffic.ports[0].estimated_bps, Some(2_400_000.0));
    // 1,000 dropped packets of 100 bytes, and 1,000 passed ones of 1,000 bytes.
    assert_eq!((view.traffic.unwrap().received_bps, view.notices), (Some(8_800_000.0), Vec::new()));
}

#[test]
fn a_busy_node_without_traffic_samples_is_named() {
    let mut model = Model::default();
    [1_000, 2_000].into_iter().for_each(|now_ms| model.update(now_ms, steady(now_ms)));
    assert_eq!(model.view().traffic.unwrap().received_bps, None);
    assert!(model.view().notices[0].message.starts_with("all traffic and received bits omit edge-1;"));
    model.update(3_000, Answers { drops: failure(Cause::Disabled), ..steady(3_000) });
    assert_eq!(model.view().notices.iter().map(|notice| notice.cause).collect::<Vec<_>>(), [Cause::Disabled]);
}

#[test]
fn the_charts_start_with_the_operators_history() {
    let mut model = Model::default();
    let point = |age_ms, known| TrafficPoint { age_ms, known, dropped: 7.0, ..TrafficPoint::default() };
    model.update(10_000, steady(10_000));
    model.set_history(10_000, &[point(6_000, false), point(3_000, true)]);
    model.update(12_000, steady(12_000));
    assert_eq!(drop_rates(&model), [None, Some(7.0), Some(1_000.0)]);
    assert_eq!(model.view().history[1].time_ms, 7_000);
}

#[test]
fn the_history_covers_fifteen_minutes() {
    let mut model = Model::default();
    (0..30).for_each(|minute| model.update(minute * 60_000, steady(minute * 60_000)));
    assert_eq!(model.view().history.len(), 16);
}

#[test]
fn sources_and_their_networks_have_the_origins_that_came_with_their_samples() {
    let mut model = Model::default();
    let mut batch = samples("flood", ["198.51.100.1", "203.0.113.1"].map(str::to_owned));
    let address = "198.51.100.1".to_owned();
    let country = "NL".to_owned();
    batch.origins =
        vec![sluice_proto::v1::AddressOrigin { address, country, asn: 64500, as_name: String::new() }];
    model.add_drops(0, batch);
    let sources = model.view().sources;
    for list in [sources.addresses, sources.networks] {
        let origins: Vec<_> =
            list.iter().map(|source| source.origin.as_ref().map(ToString::to_string)).collect();
        assert_eq!(origins, [Some("NL, AS64500".to_owned()), None]);
    }
}

#[test]
fn a_blocked_source_stays_listed_with_its_reason() {
    let mut model = Model::default();
    let mut batch = samples("blocked", ["198.51.100.7".to_owned()]);
    batch.drops[0].policy = sluice_policy::BLOCK_LIST.to_owned();
    model.add_drops(1_000, batch);
    model.samples.expire(1_000, 0);
    let [address] = &model.blocked_without_reason()[..] else { panic!("one address needs a lookup") };
    let listing = sluice_proto::v1::AddressListing { comment: "scans".to_owned(), ..Default::default() };
    model
        .add_address_report(address.clone(), AddressReport { listings: vec![listing], ..Default::default() });
    assert!(model.blocked_without_reason().is_empty());

    model.samples.expire(600_000, 0);
    let sources = model.view().sources;
    assert!(sources.addresses.is_empty());
    assert_eq!(sources.earlier[0].source, "198.51.100.7");
    assert_eq!(sources.earlier[0].reason.as_deref(), Some("scans"));

    model.samples.expire(1_000_000, 100_000);
    assert!(model.view().sources.earlier.is_empty());
}
