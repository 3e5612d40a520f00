//! Tests that the records of one attack share its true start, end and peak.

use serde_json::json;
use sluice_flood::detect::Reaction::{Answered, Rejected};
use sluice_flood::mitigation::Attack;
use sluice_frames::floods::Flood;

use super::world::Fleet;
use crate::detection::defences::imitation;
use crate::detection::world::Sampled;

fn attacks(fleet: &Fleet) -> Vec<Attack> {
    let mut attacks =
        Vec::from_iter(fleet.ledger.records().iter().filter_map(|record| record.attack.clone()));
    attacks.dedup();
    attacks
}

fn assert_is(attack: &Attack, began: i64, ended: i64, peak: f64) {
    assert!(
        attack.is_over && (attack.began - began).abs() <= 300 && (attack.last_seen - ended).abs() <= 300,
        "{attack:?}"
    );
    assert!((attack.peak.packets_per_second / peak - 1.0).abs() < 0.15, "{attack:?}");
}

#[test]
fn vectors_and_pulses_are_one_attack_and_a_later_flood_is_another() {
    let mut fleet = Fleet::with_baseline(2, json!({"holdDown": "5s"}));
    fleet.run(2_000, 60_000, imitation(0, Answered));
    fleet.idle(4_000);
    fleet.run(4_000, 120_000, |number, server| match number % 2 {
        0 => imitation(0, Answered)(number, server),
        _ => Sampled::of(Flood::Ntp.frame(number, server), Rejected),
    });
    assert!(!attacks(&fleet)[0].is_over);
    fleet.idle(12_000);
    fleet.run(3_000, 80_000, imitation(1, Rejected));
    fleet.idle(4_000);
    fleet.ledger.advance(&[], fleet.now);
    let [first, second] = &attacks(&fleet)[..] else { panic!("{:#?}", attacks(&fleet)) };
    assert_is(first, 10_000, 20_000, 120_000.0);
    assert_is(second, 32_000, 35_000, 80_000.0);
}

#[test]
fn an_attack_during_an_outage_adds_up_the_nodes() {
    let mut fleet = Fleet::with_baseline(3, json!({"holdDown": "2s"}));
    fleet.facts.has_leader = false;
    fleet.run(3_000, 120_000, imitation(0, Answered));
    fleet.idle(5_000);
    fleet.facts.has_leader = true;
    fleet.idle(2_000);
    let [attack] = &attacks(&fleet)[..] else { panic!("{:#?}", attacks(&fleet)) };
    assert_is(attack, 10_000, 13_000, 120_000.0);
}
