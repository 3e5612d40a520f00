//! Runs a few seeds, and the shortest histories of faults that Sluice has had.

use sluice_simulation::history::Event::*;
use sluice_simulation::history::{Backends, Event, History, Routing, Setup, Step};
use sluice_simulation::{Symptom, run};

const SETUP: Setup = Setup {
    nodes: 5,
    backends: Backends::Cluster,
    routing: Routing::Arp,
    round_trip: 200,
    lan_delay: 2,
    has_small_tables: false,
    scan_time: 1,
    old_nodes: 0,
    replaces_nodes: false,
};

/// Each event has its first and last second. Only a backend's own failure may reset a connection.
fn assert_no_reset(setup: Setup, events: &[(u64, u64, Event)]) {
    let steps = (1..).zip(events).map(|(number, &(from, until, event))| Step {
        number,
        from: from * 1_000,
        until: until * 1_000,
        event,
    });
    let outcome = run(&History::of(1, setup, steps.collect()), false);
    assert_eq!(outcome.failure, None);
    assert!(outcome.connections > 200, "{outcome:?}");
    assert!(
        outcome.excused.keys().all(|key| key.0 != Symptom::Reset || key.1 == "backend gone"),
        "{outcome:?}"
    );
}

/// Runs the steps with these numbers from a generated history.
fn assert_passes(seed: u64, numbers: &[usize]) {
    let mut history = History::generate(seed);
    history.steps.retain(|step| numbers.contains(&step.number));
    assert_eq!(run(&history, false).failure, None, "\n{history}");
}

#[test]
fn fixed_seeds_keep_their_connections() {
    for history in (1..=12).map(History::generate) {
        assert_eq!(run(&history, false).failure, None, "\n{history}");
    }
}

#[test]
fn a_seed_replays_exactly() {
    let [first, second] = [4, 4].map(|seed| run(&History::generate(seed), true));
    assert!(first == second && first.trace.lines().count() > 50);
}

#[test]
fn shrinking_keeps_only_the_steps_that_a_failure_needs() {
    let numbers = |history: &History| Vec::from_iter(history.steps.iter().map(|step| step.number));
    let shortest =
        History::generate(1).shrink(|history| [4, 11].iter().all(|needed| numbers(history).contains(needed)));
    assert_eq!(numbers(&shortest), [4, 11]);
}

#[test]
fn cordons_and_partitions_may_involve_more_nodes_than_a_slot_names() {
    let events = [(15, 50, Cordon(1)), (21, 24, Partition(2)), (32, 50, Cordon(2)), (38, 41, Partition(3))];
    assert_no_reset(Setup { nodes: 4, ..SETUP }, &events);
}

#[test]
fn floods_during_a_drain_reset_nothing() {
    assert_no_reset(
        Setup { backends: Backends::Local, ..SETUP },
        &[(15, 60, Scale(1)), (20, 40, SynFlood), (30, 50, AckFlood)],
    );
}

#[test]
fn the_operators_return_keeps_the_connections_of_healthy_static_backends() {
    for backends in [Backends::Static, Backends::External] {
        assert_no_reset(
            Setup { backends, nodes: 6, ..SETUP },
            &[(15, 45, StopOperator), (18, 90, StopProxy(5)), (18, 90, StopProxy(6))],
        );
    }
}

#[test]
fn a_dead_static_backend_does_not_stall_the_slots_that_it_took() {
    assert_no_reset(
        Setup { backends: Backends::Static, ..SETUP },
        &[(20, 80, Scale(1)), (25, 70, StopOperator), (28, 70, Reboot(1))],
    );
}

#[test]
fn all_nodes_find_the_connections_of_one_nodes_detour() {
    assert_no_reset(Setup { routing: Routing::Bgp, ..SETUP }, &[(15, 50, CutLink(0, 2)), (35, 60, Reroute)]);
}

#[test]
fn quick_changes_of_weights_reset_no_packet_in_flight() {
    let events =
        Vec::from_iter((8..60).map(|turn| (2 * turn, 2 * turn + 1, Reweight(turn as usize % 2 * 2))));
    assert_no_reset(Setup { backends: Backends::Local, lan_delay: 10, ..SETUP }, &events);
}

#[test]
fn a_substitute_keeps_its_connections_for_hours_without_the_operator() {
    assert_no_reset(
        SETUP,
        &[(15, 90, StopOperator), (18, 28, Partition(2)), (55, 65, Pause { minutes: 180 })],
    );
}

#[test]
fn a_restarted_agent_soon_bypasses_a_node_that_failed_meanwhile() {
    for node in 0..3 {
        assert_no_reset(
            Setup { nodes: 3, ..SETUP },
            &[(15, 60, StopOperator), (20, 23, StopAgent(node)), (21, 50, Reboot((node + 1) % 3))],
        );
    }
}

#[test]
fn a_rebooted_node_finds_the_connections_of_its_substitutes_without_the_operator() {
    assert_no_reset(
        Setup { routing: Routing::Bgp, ..SETUP },
        &[(15, 130, StopOperator), (20, 50, Reboot(2))],
    );
}

#[test]
fn a_returning_node_attracts_nothing_until_it_has_the_plan() {
    for (backends, outage) in [Backends::Local, Backends::Static]
        .into_iter()
        .flat_map(|one| [(one, Partition(2)), (one, Reboot(2))])
    {
        let events = [(20, 32, outage), (20, 48, LoseOperator(2)), (22, 80, Scale(1))];
        assert_no_reset(Setup { backends, routing: Routing::Bgp, ..SETUP }, &events);
    }
}

#[test]
fn an_agent_that_starts_during_a_partition_does_not_take_the_vip_on_its_return() {
    assert_passes(100_764, &[2, 3, 4, 7, 9]);
}

#[test]
fn a_node_without_kube_proxy_keeps_no_connection_from_its_backend() {
    assert_passes(300_473, &[1, 2, 4, 5, 9, 10, 12]);
}

#[test]
fn a_backend_that_is_added_again_gets_a_new_check() {
    assert_passes(300_590, &[1, 2, 3, 4, 5, 7, 8, 9, 10, 11]);
}

#[test]
fn a_restarted_agent_checks_static_backends_before_it_attracts_traffic() {
    assert_passes(301_125, &[4, 5, 6, 11]);
}

#[test]
fn the_vote_of_one_returning_node_ends_no_connection() {
    assert_passes(301_996, &[3, 10, 11]);
}

#[test]
fn a_short_partition_keeps_the_connections_of_backends_without_an_agent() {
    assert_passes(302_131, &[8, 15]);
}

#[test]
fn a_new_static_backend_waits_for_the_checks_of_other_nodes() {
    assert_passes(700_334, &[3, 5, 7, 9]);
}

#[test]
fn an_owner_redirects_the_router_after_its_rival_has_failed() {
    assert_passes(702_054, &[2, 5]);
}

#[test]
fn a_pod_is_used_although_its_agent_stopped_before_kube_proxy_was_healthy() {
    assert_passes(705_164, &[3, 9, 10, 12, 13]);
}

#[test]
fn a_static_backend_that_was_cut_off_resets_no_connection_of_its_substitutes() {
    assert_passes(803_737, &[1, 3, 5]);
}
