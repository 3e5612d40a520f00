//! Tests the life cycle of mitigations and the filters that they become.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod escalations;
mod outcomes;
mod sources;
mod standby;

use std::assert_matches;

use serde_json::{Value, json};
use sluice_flood::detect::{CapturedPacket, Finding, FloodReport, Mistake, Rate, Witness};
use sluice_flood::mine::{Options, Packet, mine};
use sluice_flood::mitigation::MitigationPhase::{self, *};
use sluice_flood::mitigation::{DecisionError, Ledger, Mitigation, Observation};
use sluice_frames::floods::Flood;
use sluice_policy::{Action, Filter, Mode, Protection, Sparing};

const FLOODING: Rate = Rate { packets_per_second: 100_000.0, bits_per_second: 4e8 };

pub fn decisions(ledger: &Ledger) -> sluice_policy::StandbyDecisions {
    let mut decisions = sluice_policy::StandbyDecisions::default();
    for record in ledger.records() {
        record.add_decisions(&mut decisions);
    }
    decisions
}

pub fn protection(mut spec: Value) -> Protection {
    spec["interfaces"] = json!({"defaultRoute": true});
    let metadata = json!({"name": "edge", "uid": "uid-of-edge", "generation": 1});
    sluice_admit::admit_protection(
        &serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap(),
    )
    .unwrap()
}

fn finding(flood: Flood) -> Finding {
    let target = "203.0.113.10".parse().unwrap();
    let frames: Vec<Vec<u8>> = (0..300).map(|number| flood.frame(number, target)).collect();
    let packets: Vec<Packet> =
        frames.iter().map(|frame| Packet::parse(frame, frame.len() as u32).unwrap()).collect();
    let patterns = mine(&packets, &[], &Options::default()).patterns;
    assert!(!patterns.is_empty());
    let evidence = vec![CapturedPacket { length: 1500, bytes: frames[0][..64].to_vec() }];
    Finding {
        target: target.into(),
        patterns,
        remainder: None,
        lasted_ms: 0,
        rate: FLOODING,
        usual: Rate::default(),
        evidence,
        sole_witness: None,
        sources: Default::default(),
        is_doubtful: false,
    }
}

fn started(protection: &Protection) -> (Ledger, String) {
    let mut ledger = Ledger::default();
    ledger.add(protection, finding(Flood::Ntp), 0);
    let name = ledger.records()[0].name.clone();
    (ledger, name)
}

fn phases(ledger: &Ledger) -> Vec<MitigationPhase> {
    ledger.records().iter().map(|record| record.phase).collect()
}

#[test]
fn a_mitigation_is_renewed_while_its_flood_lasts_and_ends_after_the_hold_down() {
    let protection = protection(json!({}));
    let (mut ledger, name) = started(&protection);
    ledger.add(&protection, finding(Flood::Ntp), 1);
    assert_eq!(phases(&ledger), [Enforced], "the same pattern starts no second mitigation");
    let mut commits = 0;
    for now in (0..=660_000).step_by(1_000) {
        let rate = if now <= 600_000 { FLOODING } else { FLOODING.scaled(0.001) };
        ledger.observe(&protection, &name, Observation { rate, dropped: now as u64 }, now);
        ledger.advance(&[&protection], now);
        commits += usize::from(!ledger.take_changes().names.is_empty());
        let record = &ledger.records()[0];
        assert_eq!(record.is_active(), now < 660_000);
        assert!(!record.is_active() || (60_000..=120_000).contains(&(record.deadline - now)));
    }
    assert_eq!((phases(&ledger), ledger.records()[0].dropped), (vec![Expired], 660_000));
    assert!(commits <= 13, "{commits}");
    ledger.advance(&[&protection], 8 * 24 * 3_600_000);
    assert_eq!((ledger.records().len(), ledger.take_changes().names), (0, [name].into()));
}

#[test]
fn a_mitigation_that_nodes_reject_says_so_and_is_announced_once() {
    let (mut ledger, name) = started(&protection(json!({})));
    ledger.take_changes();
    for failure in ["1 of 3 nodes", "1 of 3 nodes", "2 of 3 nodes"] {
        ledger.set_load_failure(&name, Some(failure.to_owned()));
    }
    let announced: Vec<String> =
        ledger.take_changes().transitions.iter().map(|record| record.summary()).collect();
    assert_matches!(&announced[..], [one] if one.starts_with("Cannot drop") && one.ends_with("1 of 3 nodes"));
    assert_eq!(ledger.records()[0].status_message(), Some("2 of 3 nodes"));
    assert_eq!(ledger.records()[0].revision, 1, "the nodes' filter stays the same");
    ledger.set_load_failure(&name, None);
    assert!(
        ledger.records()[0].summary().starts_with("Dropping") && ledger.take_changes().transitions.is_empty()
    );
}

#[test]
fn modes_and_decisions_set_the_phase() {
    let [approve, observe] = ["Approve", "Observe"].map(|mode| protection(json!({"mode": mode})));
    let (mut ledger, name) = started(&observe);
    assert!(!ledger.records()[0].is_on_nodes());
    assert_matches!(ledger.decide(&name, true), Err(DecisionError::NotAwaiting { phase: Observed, .. }));
    ledger.advance(&[&approve], 1);
    let audit = ledger.records()[0].to_filter(&approve).unwrap();
    assert_eq!((phases(&ledger), audit.mode), (vec![AwaitingApproval], Mode::Audit));
    assert_eq!([true, true].map(|approve| ledger.decide(&name, approve)), [Ok(Enforced), Ok(Enforced)]);
    ledger.advance(&[&approve], 2);
    let enforced = ledger.records()[0].to_filter(&approve).unwrap();
    assert!(enforced.mode == Mode::Enforce && enforced.object.generation > audit.object.generation);

    assert_eq!(ledger.decide(&name, false), Ok(Rejected));
    ledger.add(&approve, finding(Flood::Ntp), 3);
    ledger.advance(&[&approve], 4);
    assert_eq!(phases(&ledger), [Rejected], "a rejected pattern is not proposed again");
    let transitions: Vec<_> = ledger.take_changes().transitions.iter().map(|record| record.phase).collect();
    assert_eq!(transitions, [Observed, AwaitingApproval, Enforced, Rejected]);
    assert_eq!(ledger.decide("other", true), Err(DecisionError::NotFound("other".to_owned())));
}

#[test]
fn the_filter_precedes_every_user_filter_and_spares_the_cluster_and_never_drop() {
    let protection =
        protection(json!({"neverDrop": {"cidrs": ["192.0.2.0/24", "2001:db8::/32"], "sets": ["partners"]}}));
    let filter = started(&protection).0.records()[0].to_filter(&protection).unwrap();
    assert!(filter.priority > i16::MAX.into() && filter.default_action == Action::Next);
    let [cluster, exempt, drop] = &filter.rules[..] else { panic!("{filter:?}") };
    assert_eq!(drop.sparing, Sparing::Wanted);
    assert!(filter.allows_cluster() && cluster.action == Action::Next);
    assert_eq!(
        (exempt.action, &exempt.matches.sources.as_ref().unwrap().sets[..]),
        (Action::Next, &["partners".to_owned()][..])
    );
    assert_eq!(drop.matches.sources.as_ref().unwrap().except_v4, ["192.0.2.0/24".parse().unwrap()]);
    assert_eq!(drop.matches.destinations.as_ref().unwrap().v4, ["203.0.113.10/32".parse().unwrap()]);
}

#[test]
fn the_export_validates_to_the_filter_that_nodes_load() {
    let protection = protection(json!({
        "nodeSelector": {"matchLabels": {"role": "edge"}},
        "neverDrop": {"cidrs": ["192.0.2.0/24", "2001:db8::/32"], "sets": ["partners"]},
    }));
    let mut record = Mitigation::clone(&started(&protection).0.records()[0]);
    record.patterns.extend(finding(Flood::Ssdp).patterns[0].also_sparing([198, 51, 100, 1].into()));
    let direct = record.to_filter(&protection).unwrap();
    let export = sluice_admit::export_mitigation(&record.name, &protection, &record.rules(&protection));
    let admitted = sluice_admit::admit_filter(&export).unwrap();
    assert_eq!(admitted.rules.len(), 5);
    // A user's rule spares wanted flows through its `connection` field.
    let mut rules = direct.rules.clone();
    for rule in rules.iter_mut().filter(|rule| rule.sparing == Sparing::Wanted) {
        rule.sparing = Sparing::Nothing;
        rule.matches.patterns.connection = Some(sluice_policy::pattern::Connection::Unrequested);
    }
    let (object, priority) = (admitted.object.clone(), i16::MAX.into());
    assert_eq!(admitted, Filter { object, priority, expires: None, rules, ..direct });
}

#[test]
fn a_pattern_beyond_the_limits_of_a_rule_gets_no_filter() {
    let protection = protection(json!({}));
    let mut stored = json!(*started(&protection).0.records()[0]);
    let ranges: Vec<_> = (0..17).map(|ttl| [2 * ttl, 2 * ttl]).collect();
    stored["patterns"][0]["conditions"] = json!([{"field": "Ttl", "ranges": ranges}]);
    let error = serde_json::from_value::<Mitigation>(stored).unwrap().to_filter(&protection).unwrap_err();
    assert_eq!(error.to_string(), "rule ntp-amplification: ttl has too many entries");
}

#[test]
fn at_the_limit_a_new_flood_is_reported_until_an_old_one_pauses() {
    let protection = protection(json!({"maxMitigations": 1}));
    let (mut ledger, _) = started(&protection);
    (0..3).for_each(|now| ledger.add(&protection, finding(Flood::Ssdp), now));
    assert_eq!(phases(&ledger), [Enforced, Unmitigated]);
    assert!(ledger.records()[1].summary().contains("raise spec.maxMitigations"));
    ledger.add(&protection, finding(Flood::Ssdp), 2_000);
    assert_eq!(phases(&ledger), [Expired, Expired, Enforced]);
}

#[test]
fn a_rule_ends_the_report_of_its_own_target_as_unmitigated() {
    let (protection, mut ledger) = (protection(json!({})), Ledger::default());
    let unknown = Finding { patterns: Vec::new(), ..finding(Flood::Ntp) };
    ledger.add(&protection, Finding { target: "203.0.113.11/32".parse().unwrap(), ..unknown.clone() }, 0);
    ledger.add(&protection, unknown.clone(), 0);
    ledger.add(&protection, finding(Flood::Ntp), 500);
    assert_eq!(phases(&ledger), [Unmitigated, Expired, Enforced]);
    ledger.add(&protection, unknown, 3_000);
    assert_eq!(phases(&ledger), [Unmitigated, Expired, Enforced, Unmitigated]);
}

#[test]
fn a_new_leader_continues_a_mitigation_unless_the_nodes_have_ended_it() {
    let protection = protection(json!({}));
    let record = started(&protection).0.records()[0].clone();
    let stored = || [serde_json::from_slice::<Mitigation>(&record.encode()).unwrap()];
    let mut ledger = Ledger::restore(stored(), 100_000);
    ledger.advance(&[&protection], 100_000);
    assert_eq!((phases(&ledger), ledger.take_changes().transitions.len()), (vec![Enforced], 0));
    let renewed = &*ledger.records()[0];
    let mut expected = Mitigation { deadline: 220_000, ..Mitigation::clone(&record) };
    // The new leader has seen no packet of it yet.
    let attack = expected.attack.as_mut().unwrap();
    attack.is_over = true;
    attack.vectors.clone_from(&record.vectors);
    assert_eq!(*renewed, expected);
    assert_eq!(Ledger::restore(stored(), 500_000).records()[0].ended, Some(record.deadline));
}

#[test]
fn deleting_the_protection_ends_its_mitigations_and_keeps_their_records() {
    let (mut ledger, _) = started(&protection(json!({})));
    ledger.take_changes();
    ledger.advance(&[], 1);
    assert_eq!((ledger.records().len(), ledger.take_changes().transitions[0].phase), (1, Expired));
}

#[test]
fn a_rule_ends_although_a_little_traffic_still_matches() {
    let protection = protection(json!({"holdDown": "5s"}));
    let (mut ledger, name) = started(&protection);
    let rate =
        Rate { packets_per_second: 0.15 * protection.threshold.packets_per_second as f64, ..Rate::default() };
    ledger.observe(&protection, &name, Observation { rate, dropped: 0 }, 5_000);
    ledger.advance(&[&protection], 5_000);
    assert_eq!(phases(&ledger), [Expired]);
}

#[test]
fn a_wrong_rule_is_lifted_at_once_and_says_why() {
    let (mut ledger, name) = started(&protection(json!({})));
    ledger.review(&name, &FloodReport { mistake: Some(Mistake::Accepted), ..FloodReport::default() }, 1);
    let record = ledger.take_changes().transitions.pop().unwrap();
    assert!(!record.is_on_nodes() && record.is_lifted);
    assert!(record.summary().contains("lifted, because the node answers"), "{}", record.summary());
}

#[test]
fn the_status_names_what_keeps_the_rules_from_dropping() {
    let (protection, mut ledger) = (protection(json!({})), Ledger::default());
    ledger.add(&protection, Finding { sole_witness: Some(Witness::Switches), ..finding(Flood::Ntp) }, 0);
    let name = ledger.records()[0].name.clone();
    let mut message_after = |report| {
        ledger.review(&name, &report, 1);
        ledger.records()[0].status_message().unwrap_or_default().to_owned()
    };
    assert!(message_after(FloodReport::default()).starts_with("only switches"));
    assert_eq!(message_after(FloodReport { is_confirmed: true, ..FloodReport::default() }), "");
    assert!(
        message_after(FloodReport { is_overridden: true, ..FloodReport::default() })
            .starts_with("the failsafe")
    );
}

#[test]
fn an_approval_undoes_a_rejection_and_an_old_annotation_does_not() {
    let (mut ledger, name) = started(&protection(json!({"mode": "Approve"})));
    ledger.apply_annotation(&name, true);
    assert_eq!(ledger.decide(&name, false), Ok(Rejected));
    assert_eq!(ledger.records()[0].rejections().count(), 1);
    ledger.apply_annotation(&name, true);
    assert_eq!(phases(&ledger), [Rejected]);
    assert_eq!(ledger.decide(&name, true), Ok(Enforced));
    assert!(ledger.records()[0].is_on_nodes() && ledger.records()[0].rejections().count() == 0);
}
