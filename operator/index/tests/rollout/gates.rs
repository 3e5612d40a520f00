//! Tests the gates that detect harm from a version that nodes accept.

use std::assert_matches;

use sluice_index::Monotonic;
use sluice_index::rollout::{PacketRates, Phase};
use sluice_policy::{Gates, Rollout};

use super::fleet::{Fleet, rollout};

#[test]
fn higher_drop_ratio_rolls_the_version_back() {
    let gates = Gates { max_drop_ratio: Some(50_000), ..Gates::default() };
    let settings = Rollout { gates, ..rollout(&[("20%", 30)]) };
    let packets = |met: f64, dropped: f64| Some(PacketRates { met, dropped, ..PacketRates::default() });
    let judged = |version, before| {
        let mut fleet = Fleet::new(10, settings.clone());
        fleet.all_have_it();
        fleet.count(version, before);
        fleet.step(1_000);
        (fleet.phase(), fleet.standing().message)
    };
    let holds = Phase::Holding { since: Monotonic(1_000) };
    assert_eq!(judged(packets(100.0, 24.0), packets(100.0, 20.0)).0, holds, "4 % more");
    let (phase, words) = judged(packets(100.0, 26.0), packets(100.0, 20.0));
    assert_matches!(phase, Phase::RolledBack(_));
    assert!(
        words.contains("it drops 26.0 % of all packets, the previous generation 20.0 %, and the allowed increase is 5.0 %"),
        "{words}"
    );
    for (version, before, why) in [
        (packets(4.0, 4.0), packets(100.0, 0.0), "the updated nodes"),
        (packets(100.0, 50.0), None, "the previous generation"),
    ] {
        let (phase, words) = judged(version, before);
        assert_eq!(phase, holds);
        assert!(
            words.contains("maxDropRatio is not evaluated") && words.ends_with(&format!("{why}; holding")),
            "{words}"
        );
    }
}

#[test]
fn higher_balancer_error_ratio_rolls_the_version_back() {
    let gates = Gates { max_balancer_error_ratio: Some(10_000), ..Gates::default() };
    let packets = |balanced: f64, failed: f64| {
        Some(PacketRates { met: 1e6, balanced, failed, ..PacketRates::default() })
    };
    let judged = |is_new: bool, version, before| {
        let mut fleet = Fleet::new(10, Rollout { gates: gates.clone(), ..rollout(&[("20%", 30)]) });
        fleet.is_new = is_new;
        fleet.all_have_it();
        fleet.count(version, before);
        fleet.step(1_000);
        (fleet.phase(), fleet.standing().message)
    };
    let holds = Phase::Holding { since: Monotonic(1_000) };
    // The gate also compares a new filter with the other nodes, because the balancers existed before it.
    for is_new in [false, true] {
        assert_eq!(judged(is_new, packets(1_000.0, 25.0), packets(1_000.0, 20.0)).0, holds, "0.5 % more");
        let (phase, words) = judged(is_new, packets(1_000.0, 40.0), packets(1_000.0, 20.0));
        assert_matches!(phase, Phase::RolledBack(_));
        let found = "maxBalancerErrorRatio failed: 4.0 % of the packets to virtual IPs reach no backend, with \
             the previous generation 2.0 %, and the allowed increase is 1.0 %";
        assert!(words.starts_with(found), "{words}");
    }
    let (phase, words) = judged(false, packets(4.0, 4.0), packets(1_000.0, 0.0));
    assert_eq!(phase, holds);
    let nothing = "maxBalancerErrorRatio is not evaluated: fewer than 100 packets per second to virtual IPs reach the \
         updated nodes; holding";
    assert!(words.ends_with(nothing), "{words}");
}

#[test]
fn excessive_time_per_packet_rolls_the_version_back() {
    let gates = Gates { max_ns_per_packet: Some(500), ..Gates::default() };
    let settings = Rollout { gates, ..rollout(&[("20%", 30)]) };
    let mut fleet = Fleet::new(10, settings);
    let first = fleet.reached()[0].clone();
    let other = (0..10).map(|index| format!("node-{index}")).find(|name| !fleet.reached().contains(name));
    fleet.takes(&other.expect("the wave is not all"), 9_000);
    // The node has not programmed the version yet, so this measurement belongs to the previous one.
    fleet.takes(&first, 700);
    fleet.step(500);
    assert_eq!(fleet.phase(), Phase::Advancing);
    fleet.takes(&first, 500);
    fleet.all_have_it();
    fleet.step(1_000);
    assert_eq!(
        fleet.phase(),
        Phase::Holding { since: Monotonic(1_000) },
        "as much as it may, and others' words do not count"
    );
    fleet.takes(&first, 501);
    fleet.step(2_000);
    assert_matches!(fleet.phase(), Phase::RolledBack(_), "{:?}", fleet.phase());
    let words = fleet.standing().message;
    let found = format!("maxNsPerPacket failed: a packet takes more than 500 ns on 1 nodes: {first}: 501 ns");
    assert!(words.starts_with(&found), "{words}");
}

#[test]
fn last_wave_is_compared_with_the_stored_baseline() {
    let gates = Gates { max_drop_ratio: Some(50_000), ..Gates::default() };
    let mut fleet = Fleet::new(10, Rollout { gates, ..rollout(&[("20%", 0), ("100%", 30)]) });
    fleet.all_have_it();
    let quiet = Some(PacketRates { met: 100.0, dropped: 1.0, ..PacketRates::default() });
    fleet.count(quiet, quiet);
    fleet.step(1_000);
    assert_eq!(fleet.updated(), 10);
    fleet.all_have_it();
    fleet.count(Some(PacketRates { met: 100.0, dropped: 9.0, ..PacketRates::default() }), None);
    fleet.step(2_000);
    assert_matches!(fleet.phase(), Phase::RolledBack(_), "{:?}", fleet.phase());
}

#[test]
fn new_filter_has_a_baseline_drop_ratio_of_zero() {
    let gates = Gates { max_drop_ratio: Some(50_000), ..Gates::default() };
    let mut fleet = Fleet::new(10, Rollout { gates, ..rollout(&[("20%", 30)]) });
    fleet.is_new = true;
    fleet.all_have_it();
    fleet.count(Some(PacketRates { met: 100.0, dropped: 9.0, ..PacketRates::default() }), None);
    fleet.step(1_000);
    assert_matches!(fleet.phase(), Phase::RolledBack(_), "{:?}", fleet.phase());
}
