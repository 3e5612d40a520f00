//! Tests that a stated capacity serves real clients at least as well as the mode Observe, in generated overloads.
//!
//! The real program and the real guard run under the test's clock. The server and the clients are models.

mod scenario;
mod simulation;

use sluice_plan::protocol::{TCP, UDP};

use crate::world;
use scenario::{Attack, Client, Networks, Scenario};
use simulation::{Mode, Scores, simulate};

/// Two runs differ by chance, because the clients' timing depends on their losses.
const TOLERANCE: f64 = 0.03;

/// Returns no scores if privileged tests are skipped.
fn scores(scenario: Scenario, mode: Mode) -> Scores {
    let (sender, receiver) = std::sync::mpsc::channel();
    world::run(move |world| sender.send(simulate(&scenario, mode, world.veth("eth0").ifindex)).unwrap());
    receiver.try_recv().unwrap_or_default()
}

/// Returns a line for each kind of client that does worse than in the control.
fn compare_with_control(seed: u64) -> Vec<String> {
    let scenario = Scenario::generate(seed);
    let control = scores(scenario, Mode::Observe);
    let limited = scores(scenario, Mode::Auto);
    println!("{scenario:?}\n  control {control:.2?}\n  limited {limited:.2?}");
    // A few bots cannot overload a large server, and then the limit has nothing to improve.
    let is_overload = control.values().any(|score| *score < 0.9);
    assert!(
        !is_overload || limited.values().sum::<f64>() > control.values().sum(),
        "the limit has not helped"
    );
    let worse = control.iter().filter(|(client, score)| limited[client] < **score - TOLERANCE);
    worse
        .map(|(client, score)| format!("{client:?} {:.2} < {score:.2} in {scenario:?}", limited[client]))
        .collect()
}

#[test]
fn no_client_does_worse_than_without_a_capacity() {
    let failures = Vec::from_iter((0..2).flat_map(compare_with_control));
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn players_lose_under_a_percent_beside_six_hundred_forged_flows() {
    let attack = Attack { senders: 600, per_second: 1_500, networks: Networks::Many };
    let scenario =
        Scenario { seed: 1, protocol: UDP, capacity: 400, usual_share: 0.4, attack, measured: (3, 15) };
    let scores = scores(scenario, Mode::Auto);
    // A late player loses its first packets, and plays for only a few seconds here.
    let target = |client: &Client| if *client == Client::LatePlayer { 0.9 } else { 0.99 };
    assert!(scores.iter().all(|(client, score)| *score > target(client)), "{scores:?}");
}

#[test]
fn beside_two_hundred_bots_a_new_visitors_page_loads_within_twice_its_usual_time() {
    let attack = Attack { senders: 200, per_second: 0, networks: Networks::Many };
    let scenario =
        Scenario { seed: 1, protocol: TCP, capacity: 300, usual_share: 0.1, attack, measured: (60, 150) };
    let scores = scores(scenario, Mode::Auto);
    println!("{scores:?}");
    assert!(scores.is_empty() || scores[&Client::QuickPage] >= 0.95, "{scores:?}");
}

#[test]
fn beside_two_hundred_bots_pages_load_before_the_bots_have_had_as_much_as_a_page() {
    let attack = Attack { senders: 200, per_second: 0, networks: Networks::Many };
    let scenario =
        Scenario { seed: 1, protocol: TCP, capacity: 300, usual_share: 0.1, attack, measured: (10, 26) };
    let scores = scores(scenario, Mode::Auto);
    assert!(scores.is_empty() || scores[&Client::Page] >= 0.95, "{scores:?}");
}

mod slow {
    use super::*;

    #[test]
    fn no_client_does_worse_than_without_a_capacity_in_forty_overloads() {
        let failures = Vec::from_iter((2..42).flat_map(compare_with_control));
        assert!(failures.is_empty(), "{failures:#?}");
    }
}
