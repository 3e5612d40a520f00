//! Tests the records of the rules that nodes arm by themselves.

use serde_json::json;
use sluice_flood::detect::Finding;
use sluice_flood::mitigation::Ledger;
use sluice_flood::mitigation::MitigationPhase::*;
use sluice_flood::standby::Report;
use sluice_frames::floods::Flood;

use super::{decisions, finding, phases, protection, started};
use crate::standby::world::{NTP_REPLIES, PLAYERS, SYNS, Stream, World};

fn report(flood: Stream, armed_ms_ago: u32, ended_ms_ago: Option<u32>) -> Report {
    let mut world = World::new();
    world.run(&[flood], 500);
    Report { armed_ms_ago, ended_ms_ago, dropped: 1_000, ..world.guard.take_reports(1, world.now).remove(0) }
}

#[test]
fn the_nodes_that_arm_one_rule_share_a_record_that_ends_with_the_last() {
    let (protection, mut ledger) = (protection(json!({})), Ledger::default());
    ledger.adopt(&protection, "a", &report(SYNS, 1_000, None), 1_000);
    assert_eq!(phases(&ledger), [Enforced]);
    for node in ["a", "b", "a"] {
        ledger.adopt(&protection, node, &report(SYNS, 3_000, None), 3_000);
    }
    let record = ledger.records()[0].clone();
    assert_eq!((record.kind.armed_by().join(" "), record.dropped, record.started), ("a b".into(), 2_000, 0));
    assert!(record.vector() == "syn-challenge" && !record.is_on_nodes());
    for (node, now, expected) in [("a", 7_000, Enforced), ("b", 8_000, Expired)] {
        ledger.adopt(&protection, node, &report(SYNS, now, Some(0)), now.into());
        ledger.advance(&[&protection], now.into());
        assert_eq!(phases(&ledger), [expected]);
    }
}

#[test]
fn a_flood_during_an_outage_is_recorded_once_even_by_the_next_leader() {
    let (protection, mut ledger) = (protection(json!({})), Ledger::default());
    for _ in 0..2 {
        ledger.adopt(&protection, "a", &report(SYNS, 90_000, Some(30_000)), 100_000);
        let [record] = ledger.records() else { panic!("not one record") };
        assert_eq!(
            (record.phase, record.started, record.ended, record.dropped),
            (Expired, 10_000, Some(70_000), 1_000)
        );
        ledger = Ledger::restore([(**record).clone()], 100_000);
    }
}

#[test]
fn beside_a_mined_rule_only_a_defence_that_is_still_armed_gets_a_record() {
    let protection = protection(json!({}));
    let (mut ledger, _) = started(&protection);
    let replies = report(NTP_REPLIES, 4_000, Some(3_000));
    let evidence = ledger.records()[0].evidence.clone();
    let ended = Report { evidence, ..replies };
    ledger.adopt(&protection, "a", &ended, 3_500);
    assert_eq!(phases(&ledger), [Enforced]);
    ledger.adopt(&protection, "b", &Report { ended_ms_ago: None, ..ended }, 3_500);
    assert_eq!(phases(&ledger), [Enforced, Enforced]);
}

#[test]
fn a_rejected_record_outlasts_the_rule_that_its_node_ends() {
    let (protection, mut ledger) = (protection(json!({})), Ledger::default());
    ledger.adopt(&protection, "a", &report(SYNS, 3_000, None), 3_000);
    let name = ledger.records()[0].name.clone();
    assert_eq!(ledger.decide(&name, false), Ok(Rejected));
    ledger.adopt(&protection, "a", &report(SYNS, 4_000, Some(0)), 4_000);
    ledger.advance(&[&protection], 20_000);
    let record = &ledger.records()[0];
    assert!(record.known_flood().is_some());
    assert_eq!(Vec::from_iter(record.rejections().map(|one| one.destination_port)), [Some(443)]);
}

#[test]
fn an_approval_turns_a_doubt_into_a_capacity_and_a_rejection_takes_it_back() {
    let (protection, mut ledger, mut world) = (protection(json!({})), Ledger::default(), World::new());
    world.facts.sockets.insert(7777);
    world.run(&[PLAYERS], 60_000);
    world.run(&[Stream { per_second: 60_000, ..PLAYERS }], 3_500);
    let doubt = world.guard.take_reports(1, world.now).remove(0);
    ledger.adopt(&protection, "a", &doubt, 3_000);
    let record = ledger.records()[0].clone();
    assert!(
        record.phase == Doubtful && decisions(&ledger).approved_limits.is_empty() && !record.is_on_nodes()
    );
    assert_eq!(ledger.decide(&record.name, true), Ok(Enforced));
    let (_, capacity) = decisions(&ledger).approved_limits.remove(0);
    assert_eq!(
        (capacity.target, capacity.ports, Some(capacity.limit)),
        (record.target, 7777..=7777, doubt.limit)
    );
    let armed = Report { usual: None, id: 1, is_proposed: false, ..doubt };
    ledger.adopt(&protection, "a", &armed, 4_000);
    assert_eq!(ledger.decide(&record.name, false), Ok(Rejected));
    let [record] = ledger.records() else { panic!("not one record") };
    assert!(decisions(&ledger).approved_limits.is_empty() && record.rejections().count() == 0);

    let mut ledger = Ledger::default();
    ledger.adopt(&protection, "a", &armed, 4_000);
    let name = ledger.records()[0].name.clone();
    assert!(ledger.decide(&name, false).unwrap_err().to_string().contains("raise or remove that capacity"));
}

#[test]
fn an_approved_limit_returns_after_a_pause() {
    let [approving, paused] = ["Approve", "Observe"].map(|mode| protection(json!({"mode": mode})));
    let (mut ledger, mut world) = (Ledger::default(), World::new());
    world.facts.sockets.insert(7777);
    world.run(&[PLAYERS], 60_000);
    world.run(&[Stream { per_second: 60_000, ..PLAYERS }], 3_500);
    let doubt = world.guard.take_reports(1, world.now).remove(0);
    ledger.adopt(&approving, "a", &doubt, 3_000);
    assert_eq!(ledger.decide(&ledger.records()[0].name.clone(), true), Ok(Enforced));
    for (now, protection, phase) in
        [(50_000, &paused, Observed), (100_000, &paused, Observed), (101_000, &approving, Enforced)]
    {
        ledger.adopt(protection, "a", &doubt, now);
        ledger.advance(&[protection], now);
        assert_eq!(phases(&ledger), [phase]);
        assert_eq!(decisions(&ledger).approved_limits.len(), usize::from(phase == Enforced));
    }
}

#[test]
fn an_approved_flood_is_unmitigated_only_if_it_keeps_passing() {
    let (protection, mut ledger) = (protection(json!({"mode": "Approve"})), Ledger::default());
    let proposal = Report { is_proposed: true, ..report(SYNS, 0, None) };
    let passing =
        Finding { target: proposal.rule.target, evidence: proposal.evidence.to_vec(), ..Finding::default() };
    ledger.adopt(&protection, "a", &proposal, 0);
    ledger.add(&protection, passing.clone(), 0);
    assert_eq!(ledger.decide(&ledger.records()[0].name.clone(), true), Ok(Enforced));
    ledger.add(&protection, passing.clone(), 1_000);
    assert_eq!(phases(&ledger), [Enforced]);
    ledger.add(&protection, passing, 10_000);
    assert_eq!(phases(&ledger), [Enforced, Unmitigated]);
}

#[test]
fn a_record_is_observed_while_all_of_its_nodes_are_paused() {
    let protection = protection(json!({}));
    let (mut ledger, _) = started(&protection);
    ledger.adopt(&protection, "a", &report(SYNS, 0, None), 0);
    ledger.take_changes();
    for (a, b, expected, announced) in [
        (true, false, [Enforced, Observed], 1),
        (true, true, [Observed, Observed], 1),
        (true, true, [Observed, Observed], 0),
        (false, false, [Enforced, Enforced], 2),
    ] {
        ledger.set_node_pauses(&protection.object.uid, [("a", a), ("b", b)].into_iter());
        assert_eq!(ledger.take_changes().transitions.len(), announced);
        let [mined, armed] = ledger.records() else { panic!("not two records") };
        assert_eq!([mined, armed].map(|record| record.shown_phase()), expected);
        assert_eq!([mined, armed].map(|record| record.summary().contains("paused on node a")), [a; 2]);
        assert!(mined.is_on_nodes());
    }
}

#[test]
fn an_observed_flood_has_the_peak_of_all_nodes_and_counts_what_would_be_dropped() {
    let (protection, mut ledger) = (protection(json!({"mode": "Observe"})), Ledger::default());
    let proposal = Report { is_proposed: true, dropped: 0, ..report(SYNS, 0, None) };
    for now in (0..=10_000).step_by(500) {
        ["a", "b"].into_iter().for_each(|node| ledger.adopt(&protection, node, &proposal, now));
        ledger.advance(&[&protection], now);
    }
    let (record, rate) = (&ledger.records()[0], 2.0 * proposal.rate.packets_per_second);
    assert!(rate > 0.0 && record.attack.as_ref().unwrap().peak.packets_per_second == rate);
    assert!((record.would_drop as f64 / rate - 10.0).abs() < 0.01 && record.dropped == 0);
}

#[test]
fn a_rejection_covers_the_mined_rule_whichever_comes_first() {
    let (protection, mined) = (protection(json!({})), finding(Flood::Ntp));
    let report = Report { evidence: mined.evidence.clone().into(), ..report(NTP_REPLIES, 0, None) };
    for is_mined_first in [false, true] {
        let mut ledger = Ledger::default();
        ledger.adopt(&protection, "a", &report, 0);
        if is_mined_first {
            ledger.add(&protection, mined.clone(), 1_000);
            ledger.adopt(&protection, "a", &Report { ended_ms_ago: Some(0), ..report.clone() }, 1_500);
        }
        assert_eq!(ledger.decide(&ledger.records()[0].name.clone(), false), Ok(Rejected));
        ledger.add(&protection, mined.clone(), 2_000);
        assert_eq!(phases(&ledger)[1..], [Rejected]);
    }
}

#[test]
fn an_approval_of_either_record_undoes_a_rejection_of_either() {
    let (protection, mined) = (protection(json!({})), finding(Flood::Ntp));
    let report = Report { evidence: mined.evidence.clone().into(), ..report(NTP_REPLIES, 0, None) };
    for (rejected, approved) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let mut ledger = Ledger::default();
        ledger.adopt(&protection, "a", &report, 0);
        ledger.add(&protection, mined.clone(), 1_000);
        ledger.decide(&ledger.records()[rejected].name.clone(), false).unwrap();
        assert_eq!(phases(&ledger), [Rejected; 2]);
        ledger.decide(&ledger.records()[approved].name.clone(), true).unwrap();
        assert_eq!((phases(&ledger), decisions(&ledger).rejections), (vec![Enforced; 2], vec![]));
    }
}

#[test]
fn a_further_pattern_of_a_flood_joins_its_record_unless_a_user_decides() {
    for (mode, expected) in [("Auto", &[2][..]), ("Approve", &[1, 1])] {
        let (protection, mut further) = (protection(json!({"mode": mode})), finding(Flood::Ntp));
        let (mut ledger, _) = started(&protection);
        further.patterns = vec![further.patterns[0].also_sparing([192, 0, 2, 1].into()).unwrap()];
        ledger.add(&protection, further, 1_000);
        assert_eq!(Vec::from_iter(ledger.records().iter().map(|record| record.patterns.len())), expected);
    }
}
