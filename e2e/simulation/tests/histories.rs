//! Runs the short suite, and the shortest histories of faults that Sluice has had.

use sluice_simulation::ceilings::{SHORT, SHORT_PLANNED};
use sluice_simulation::history::Event::*;
use sluice_simulation::history::{Backends, Event, History, NEVER, Routing, Setup, Step};
use sluice_simulation::suite::Verdict;
use sluice_simulation::{Outcome, Symptom, Totals, run};

/// Every node has a pod.
const SETUP: Setup = Setup {
    nodes: 5,
    backends: Backends::Cluster,
    pods: u32::MAX,
    withdraws: false,
    routing: Routing::Arp,
    round_trip: 200,
    lan_delay: 2,
    has_small_tables: false,
    replaces_nodes: false,
    has_affinity: false,
    has_udp_port: true,
    is_planned: false,
};
/// Two nodes and one pod.
const HOME: Setup = Setup { nodes: 2, pods: 1, ..SETUP };
/// The last second of an event that lasts for good.
const END: u64 = NEVER / 1_000 + 1;

/// Each event has its first and last second. The first rule must hold, and all slots must settle.
fn served(setup: Setup, events: &[(u64, u64, Event)]) -> Outcome {
    let steps = (1..).zip(events).map(|(number, &(from, until, event))| Step {
        number,
        from: from * 1_000,
        until: NEVER.min(until * 1_000),
        event,
    });
    let outcome = run(&History::of(1, setup, steps.collect()), false);
    assert!(
        outcome.failures.iter().all(|one| matches!(one.symptom, Symptom::BrokenTcp | Symptom::BrokenUdp)),
        "{outcome:?}"
    );
    assert!(outcome.tcp.opened > 200 && outcome.judged_attempts > 50, "{outcome:?}");
    outcome
}

/// Only a backend's own failure may reset a TCP connection. That is stricter than the second rule.
fn assert_no_reset(setup: Setup, events: &[(u64, u64, Event)]) {
    let outcome = served(setup, events);
    let is_voted_out = |host: &usize| {
        !setup.is_service()
            && events.iter().any(|(.., event)| [Partition(*host), StopProxy(*host)].contains(event))
    };
    assert!(outcome.tcp.broken == 0 && outcome.reset_holders.iter().all(is_voted_out), "{outcome:?}");
}

fn assert_nothing_breaks(setup: Setup, events: &[(u64, u64, Event)]) {
    let Outcome { tcp, udp, failures, .. } = served(setup, events);
    assert_eq!(
        [tcp.broken, tcp.unprotected_broken, udp.broken, udp.unprotected_broken],
        [0; 4],
        "{failures:?}"
    );
}

#[test]
fn the_short_suite_matches_its_ceilings() {
    let mut totals = Totals::default();
    for history in SHORT.histories() {
        totals.add(&run(&history, false));
    }
    // Nobody sees the output of a test that passes, so an improvement fails too until its ceiling is lowered.
    assert_eq!(
        SHORT.ceilings.judge(&totals),
        Verdict::default(),
        "\n{totals}\n  make test-simulation SIMULATION='--services --seed {} --count {}'",
        SHORT.first_seeds[0],
        SHORT.histories_per_seed
    );
}

#[test]
fn planned_work_costs_nothing() {
    for history in SHORT_PLANNED.histories() {
        assert_eq!(run(&history, false).failures, [], "\n{history}");
    }
}

#[test]
fn a_search_skips_no_backend_when_its_order_changes() {
    for seed in [319, 410] {
        assert_eq!(run(&History::planned(seed), false).failures, [], "seed {seed}");
    }
}

#[test]
fn a_claim_from_a_past_detour_moves_no_session() {
    for backends in [Backends::Cluster, Backends::Local] {
        let moved_sessions = |later: Event| {
            let events = [(20, 23, Partition(1)), (43, 58, later)];
            let Outcome { udp, .. } = served(Setup { nodes: 3, backends, ..SETUP }, &events);
            udp.broken + udp.unprotected_broken
        };
        assert!(moved_sessions(StopAgent(1)) <= moved_sessions(LoseOperator(2)), "{backends:?}");
    }
}

#[test]
fn services_with_small_tables_meet_the_first_rule_and_settle() {
    let is_wanted = |history: &History| history.setup.is_service() && history.setup.has_small_tables;
    for history in (1..=40).map(History::generate).filter(is_wanted) {
        let outcome = run(&history, false);
        assert_eq!(
            [Symptom::Unanswered, Symptom::Unsettled].map(|one| outcome.failure(one)),
            [None; 2],
            "\n{history}"
        );
    }
}

#[test]
fn a_withdrawn_service_returns_without_the_operator() {
    for backends in [Backends::Cluster, Backends::Local] {
        served(
            Setup { nodes: 1, backends, withdraws: true, ..HOME },
            &[(20, 70, Scale(0)), (30, END, StopOperator)],
        );
    }
}

#[test]
fn a_local_pod_that_moves_back_without_the_operator_is_served() {
    for routing in [Routing::Arp, Routing::Bgp] {
        served(
            Setup { backends: Backends::Local, routing, ..HOME },
            &[(20, 50, MoveTo(1)), (40, END, StopOperator)],
        );
    }
}

#[test]
fn a_server_that_was_down_when_the_operator_failed_takes_over() {
    let events = [(15, 50, StopProxy(1)), (40, END, StopOperator), (40, END, Reboot(0))];
    served(Setup { backends: Backends::Static, pods: 0b11, ..HOME }, &events);
}

#[test]
fn the_vip_follows_a_local_pod_after_a_power_cut_while_a_node_and_the_operator_stay_off() {
    for (routing, node) in [Routing::Arp, Routing::Bgp].into_iter().flat_map(|one| [(one, 1), (one, 2)]) {
        let events = [
            (20, 30, PowerCut),
            (20, END, StopOperator),
            (20, END, Reboot(0)),
            (35, END, MoveTo(node)),
            (70, 71, Reroute),
        ];
        served(Setup { nodes: 3, backends: Backends::Local, pods: 0b111, routing, ..SETUP }, &events);
    }
}

#[test]
fn the_vip_follows_a_local_pod_when_all_of_the_plans_backends_have_failed() {
    for node in [2, 3] {
        let events =
            [(20, END, StopOperator), (25, END, Reboot(0)), (25, END, Reboot(1)), (30, END, MoveTo(node))];
        served(Setup { nodes: 4, backends: Backends::Local, pods: 0b11, ..SETUP }, &events);
    }
}

#[test]
fn a_node_whose_kube_proxy_has_long_been_down_leaves_the_vip_to_a_new_local_pod() {
    for node in [0, 1] {
        let events = [(20, END, StopOperator), (25, END, StopProxy(node)), (80, END, MoveTo(1 - node))];
        served(Setup { backends: Backends::Local, pods: 1 << node, ..HOME }, &events);
    }
}

#[test]
fn a_node_without_a_pod_holds_no_connection() {
    for (routing, idle) in [Routing::Arp, Routing::Bgp].into_iter().flat_map(|one| [(one, 0), (one, 1)]) {
        assert_nothing_breaks(
            Setup { routing, pods: 2 >> idle, ..HOME },
            &[(20, 60, Cordon(idle)), (30, 50, Reboot(idle))],
        );
    }
}

#[test]
fn udp_sessions_keep_their_node_while_its_agent_is_down() {
    for (backends, node) in
        [Backends::Cluster, Backends::Local].into_iter().flat_map(|one| [(one, 0), (one, 1)])
    {
        assert_nothing_breaks(Setup { backends, pods: 0b11, ..HOME }, &[(20, 28, StopAgent(node))]);
    }
}

#[test]
fn an_agent_may_be_away_for_a_minute() {
    for (backends, node) in [(Backends::Cluster, 0), (Backends::Cluster, 1), (Backends::Local, 0)] {
        let setup = Setup { backends, pods: 0b11, has_affinity: true, is_planned: true, ..HOME };
        let outcome = served(setup, &[(20, 80, StopAgent(node))]);
        assert!(outcome.failures.is_empty() && outcome.one_way.broken == 0, "{outcome:?}");
    }
}

#[test]
fn a_seed_replays_exactly() {
    let [first, second] = [1_001, 1_001].map(|seed| run(&History::generate(seed), true));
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
            Setup {
                backends,
                nodes: 6,
                pods: if backends == Backends::Static { 0b10_1101 } else { 0b11_0100_0000 },
                ..SETUP
            },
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
fn a_spare_keeps_its_connections_for_hours_after_the_operator_has_found_the_moved_pod() {
    for node in [1, 2] {
        let events = [
            (15, 60, StopOperator),
            (20, END, MoveTo(node)),
            (25, END, Reboot(0)),
            (80, 90, Pause { minutes: 180 }),
        ];
        assert_no_reset(Setup { nodes: 3, pods: 1, ..SETUP }, &events);
    }
}

#[test]
fn a_spare_keeps_the_connections_that_it_took_while_the_ring_was_empty() {
    for node in [1, 2] {
        let events = [(15, END, Reboot(0)), (75, 110, StopOperator), (80, END, MoveTo(node))];
        assert_no_reset(Setup { nodes: 3, pods: 1, ..SETUP }, &events);
    }
}

#[test]
fn the_operators_return_resets_no_connection_after_the_only_pod_has_moved() {
    let events = [(15, 60, StopOperator), (20, END, MoveTo(1))];
    for backends in [Backends::Cluster, Backends::Local] {
        assert_no_reset(Setup { nodes: 3, backends, ..HOME }, &events);
    }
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
    let events = [
        (31, 53, CrashAgent(1)),
        (31, 39, StopAgent(2)),
        (34, 63, Partition(2)),
        (40, 50, StopOperator),
        (55, 57, Reweight(0)),
    ];
    let outcome = served(Setup { nodes: 4, backends: Backends::Static, pods: 0b1101, ..SETUP }, &events);
    assert!(outcome.reset_holders.iter().all(|host| *host == 2), "{outcome:?}");
    // The clients reuse the ports of the connections that the node has lost. Each of its stale claims costs one segment.
    assert_eq!(outcome.tcp.broken, 9, "{outcome:?}");
}

#[test]
fn a_node_without_kube_proxy_keeps_no_connection_from_its_backend() {
    let events = [
        (24, 26, Loss),
        (32, 38, Cordon(0)),
        (38, 42, Loss),
        (41, 92, StopProxy(2)),
        (65, 69, Reboot(1)),
        (72, 112, StopProxy(0)),
        (84, 85, Reboot(1)),
    ];
    assert_no_reset(
        Setup { nodes: 3, backends: Backends::Cluster, pods: 0b111, routing: Routing::Arp, ..SETUP },
        &events,
    );
}

#[test]
fn a_backend_that_is_added_again_gets_a_new_check() {
    let events = [
        (17, 26, CutLink(1, 2)),
        (21, 48, Scale(0)),
        (25, 36, SynFlood),
        (32, 35, Loss),
        (40, 41, Scale(1)),
        (58, 77, CrashAgent(0)),
        (61, 72, Partition(1)),
        (71, 74, Partition(2)),
        (80, 85, StopOperator),
        (86, 90, Scale(1)),
    ];
    assert_no_reset(
        Setup { nodes: 3, backends: Backends::Static, pods: 0b101, routing: Routing::Bgp, ..SETUP },
        &events,
    );
}

#[test]
fn a_restarted_agent_checks_static_backends_before_it_attracts_traffic() {
    let events =
        [(43, 67, CrashAgent(2)), (45, 74, Reboot(0)), (47, 69, StopOperator), (70, 92, Reweight(0))];
    assert_no_reset(
        Setup { nodes: 4, backends: Backends::Static, pods: 0b1101, routing: Routing::Bgp, ..SETUP },
        &events,
    );
}

#[test]
fn the_vote_of_one_returning_node_ends_no_connection() {
    let events = [(36, 51, Scale(0)), (67, 76, Partition(0)), (77, 80, Reboot(1))];
    assert_no_reset(
        Setup { nodes: 3, backends: Backends::Static, pods: 0b101, routing: Routing::Arp, ..SETUP },
        &events,
    );
}

#[test]
fn a_short_partition_keeps_the_connections_of_backends_without_an_agent() {
    let events = [(42, 132, CrashAgent(7)), (145, 150, Partition(7))];
    assert_no_reset(
        Setup {
            nodes: 8,
            backends: Backends::External,
            pods: 0b101100000000,
            routing: Routing::BgpGraceful,
            ..SETUP
        },
        &events,
    );
}

#[test]
fn a_new_static_backend_waits_for_the_checks_of_other_nodes() {
    let events =
        [(28, 114, StopOperator), (100, 159, CrashAgent(0)), (112, 125, Reweight(2)), (122, 150, Scale(1))];
    assert_no_reset(
        Setup { nodes: 7, backends: Backends::Static, pods: 0b1101101, routing: Routing::Arp, ..SETUP },
        &events,
    );
}

#[test]
fn an_owner_redirects_the_router_after_its_rival_has_failed() {
    let events = [(17, 36, CutLink(0, 1)), (32, 60, Partition(1))];
    assert_no_reset(
        Setup { nodes: 2, backends: Backends::Local, pods: 0b11, routing: Routing::Arp, ..SETUP },
        &events,
    );
}

#[test]
fn a_pod_is_used_although_its_agent_stopped_before_kube_proxy_was_healthy() {
    let events = [
        (29, 47, Scale(1)),
        (67, 137, StopOperator),
        (68, 76, Reboot(2)),
        (75, 93, Scale(0)),
        (79, 92, StopAgent(2)),
    ];
    assert_no_reset(
        Setup { nodes: 3, backends: Backends::Local, pods: 0b101, routing: Routing::Arp, ..SETUP },
        &events,
    );
}

#[test]
fn a_static_backend_that_was_cut_off_resets_no_connection_of_its_substitutes() {
    let events = [(17, 27, Partition(5)), (25, 29, Reweight(5)), (29, 31, Partition(5))];
    assert_no_reset(
        Setup { nodes: 6, backends: Backends::Static, pods: 0b101101, routing: Routing::Arp, ..SETUP },
        &events,
    );
}

#[test]
fn the_only_backend_returns_from_a_partition_without_taking_the_flows_of_its_successor() {
    let setup = Setup { backends: Backends::Local, routing: Routing::Bgp, ..HOME };
    let outcome = served(setup, &[(20, 50, Partition(0)), (22, END, Scale(1))]);
    assert_eq!([outcome.tcp.broken, outcome.udp.broken], [0, 0], "{:?}", outcome.failures);
}

#[test]
fn udp_sessions_stay_through_a_new_pod_and_a_long_absence_of_kube_proxy() {
    for backends in [Backends::Local, Backends::Cluster] {
        let setup = Setup { nodes: 3, pods: 0b11, backends, ..SETUP };
        assert_nothing_breaks(setup, &[(20, END, Scale(2)), (40, 60, StopProxy(0))]);
    }
}

#[test]
fn a_node_that_is_no_backend_gives_its_flows_to_a_spare() {
    let outcome = served(Setup { nodes: 13, pods: 1 << 8, ..SETUP }, &[(55, 74, Reboot(8))]);
    assert_eq!([outcome.tcp.broken, outcome.udp.broken], [0, 0], "{:?}", outcome.failures);
}
