//! Tests the defences against senders that do not retry, and against servers whose answers or silence prove nothing.

use sluice_flood::mine::Reaction::{Accepted, Answered, Rejected, Unanswered};
use sluice_flood::standby::{Traffic, Treatment, Truncated, Warning};
use sluice_frames::clients::dns_query;
use sluice_frames::{tcp, udp_carrying, udp_of};
use sluice_plan::StandbyDefence;

use super::world::*;

const QUERIES: Stream = Stream {
    header: |number| udp_carrying(number as u16 | 0x8000, 53, &dns_query(number as u16)),
    reaction: (Answered, 0),
    ..DATAGRAMS
};

fn name_server() -> World {
    let mut world = World::new();
    (world.facts.sockets, world.facts.serves_dns_over_tcp) = ([53].into(), true);
    world
}

fn game_server() -> World {
    let mut world = World::new();
    world.facts.sockets.insert(7777);
    world.run(&[PLAYERS], 4_000);
    world
}

fn count(world: &World, treatment: Treatment) -> usize {
    world.treatments.iter().filter(|recorded| **recorded == treatment).count()
}

#[test]
fn forged_queries_are_truncated_within_a_second_whether_they_are_answered_or_not() {
    for reaction in [Answered, Unanswered] {
        let mut world = name_server();
        let (first, last) = world.run(&[Stream { reaction: (reaction, 0), ..QUERIES }], 8_000).unwrap();
        assert!(first <= 800 && last == 8_000, "{first} to {last}");
        assert_eq!(world.armed(), [Traffic::Queries]);
    }
}

#[test]
fn a_busy_agent_does_not_overestimate_the_peak() {
    for flood in [QUERIES, ACKS] {
        let mut world = name_server();
        world.run_stalled(&flood, 500);
        world.run(&[flood], 1_000).unwrap();
        let peak = world.guard.take_reports(1, world.now)[0].peak.packets_per_second;
        assert!((0.85..1.15).contains(&(peak / f64::from(flood.per_second))), "{peak}");
    }
}

#[test]
fn a_crowd_of_resolvers_stays_on_udp() {
    let mut world = name_server();
    world.facts.sources_come_back = true;
    // After a quiet start, the node reports the crowd as a surge.
    world.run(&[Stream { per_second: 1_000, ..QUERIES }], 4_000);
    assert_eq!(world.run(&[QUERIES], 10_000), None);
    assert!((8..30).contains(&count(&world, Treatment::DroppedByStandby)));
    let reports = world.guard.take_reports(4, world.now);
    assert!(!reports.is_empty());
    assert!(reports.iter().all(|report| report.is_doubtful()));
}

#[test]
fn a_crowd_from_one_network_that_outlasts_the_flood_ends_the_truncation() {
    let mut world = name_server();
    world.run(&[QUERIES], 4_000).unwrap();
    // The others have got no truncated answer.
    world.facts.trusted.extend((0..100).map(|host| std::net::IpAddr::from([198, 0, 0, host])));
    world.run(&[Stream { sources: 251, ..QUERIES }], 4_000);
    let reports = world.guard.take_reports(4, world.now);
    let report = reports.iter().find(|report| report.rule.traffic == Traffic::Queries).unwrap();
    assert!(report.ended_ms_ago.is_some() && !report.is_lifted);
}

#[test]
fn nothing_is_truncated_without_tcp_or_against_the_settings() {
    let changes: [fn(&mut World, &mut sluice_plan::Standby); 3] = [
        |world, _| world.facts.serves_dns_over_tcp = false,
        |_, settings| settings.guard.disabled.push(StandbyDefence::DnsTruncation),
        |_, settings| settings.needs_approval = true,
    ];
    for change in changes {
        let (mut world, mut settings) = (name_server(), settings());
        change(&mut world, &mut settings);
        world.guard.configure(&settings, 0);
        world.run(&[QUERIES], 3_000);
        assert_eq!(count(&world, Treatment::DroppedByStandby), 0);
    }
}

#[test]
fn the_truncation_ends_with_a_warning_if_the_node_drops_the_resolvers_syns() {
    let refused =
        Stream { header: |_| tcp(50_000, 53, 2), per_second: 1_000, treatment: Treatment::Dropped, ..SYNS };
    for others_connect in [false, true] {
        let mut world = name_server();
        world.facts.has_dns_over_tcp_clients = others_connect;
        world.run(&[QUERIES], 1_000).unwrap();
        world.run(&[QUERIES, refused], 3_000);
        assert_eq!(world.armed() == [Traffic::Queries], others_connect);
        assert_eq!(
            world.guard.warnings().next(),
            (!others_connect).then_some(Warning::DnsTcpUnreachable(NODE.into()))
        );
    }
}

#[test]
fn clients_that_never_use_tcp_do_not_end_the_truncation() {
    let (mut world, health_checks) = (name_server(), Stream { sources: 1, per_second: 1_000, ..QUERIES });
    world.run(&[health_checks], 3_000);
    assert_eq!(world.run(&[QUERIES, health_checks], 12_000).unwrap().1, 12_000);
    assert_eq!(world.guard.warnings().next(), None);
    world.run(&[QUERIES, Stream { is_admitted: true, ..health_checks }], 1_000);
    assert_eq!(world.guard.warnings().next(), None);
    world.run(&[QUERIES, Stream { sources: 1 << 20, is_admitted: true, ..health_checks }], 1_000);
    assert_eq!(world.guard.warnings().next(), None);
    world.run(&[QUERIES, Stream { sources: 8, is_admitted: true, ..health_checks }], 1_000);
    assert_eq!(world.guard.warnings().next(), Some(Warning::TruncationUnanswered(NODE.into())));
}

#[test]
fn the_answers_stop_if_resolvers_repeat_over_udp_and_none_has_used_tcp() {
    let resolver = |number| sluice_frames::patched((QUERIES.header)(number), 10, &[0]);
    let stubs = Stream { sources: 8, per_second: 1_000, is_admitted: true, ..QUERIES };
    let resolvers = Stream { header: resolver, ..stubs };
    let run = |world: &mut World, clients, has_tcp| {
        world.facts.has_dns_over_tcp_clients = has_tcp;
        world.run(&[QUERIES, clients], 6_000);
        world.guard.rules().next().unwrap().kind.truncated()
    };
    let mut world = name_server();
    world.run(&[QUERIES], 2_000).unwrap();
    assert_eq!(run(&mut world, stubs, false), Some(Truncated::Unknown));
    assert_eq!(run(&mut world, resolvers, false), Some(Truncated::Silenced));
    assert_eq!(world.guard.warnings().next(), Some(Warning::TruncationUnanswered(NODE.into())));
    assert_eq!(run(&mut world, resolvers, true), Some(Truncated::Unknown));
    assert_eq!(run(&mut world, resolvers, false), Some(Truncated::Unknown));
}

#[test]
fn a_surge_of_regular_clients_gets_no_trial() {
    let (mut world, stubs) = (name_server(), Stream { sources: 100, ..QUERIES });
    world.run(&[Stream { per_second: 1_000, ..stubs }], 8_000);
    world.run(&[stubs], 8_000);
    assert_eq!(count(&world, Treatment::DroppedByStandby), 0);
}

#[test]
fn many_bots_that_keep_their_sockets_are_truncated_and_a_load_test_is_not() {
    for (sources, is_armed) in [(30, true), (2, false)] {
        let bots = Stream { sources, treatment: Treatment::Wanted, ..QUERIES };
        let mut world = name_server();
        world.run(&[bots], 200);
        assert_eq!(world.guard.rules().count(), usize::from(is_armed));
    }
}

#[test]
fn stubs_pass_until_the_flood_imitates_them() {
    let header = |number| sluice_frames::patched((QUERIES.header)(number), 10, &[0]);
    let mut world = name_server();
    world.run(&[Stream { header, ..QUERIES }], 1_000);
    assert!(world.guard.rules().next().unwrap().kind.passes_stubs());
    world.run(&[Stream { is_admitted: true, ..QUERIES }], 1_000);
    assert!(!world.guard.rules().next().unwrap().kind.passes_stubs());
}

#[test]
fn a_syn_flood_that_shares_its_address_with_clients_is_left_to_the_kernel_while_that_copes() {
    let balancer = [198, 0, 0, 0].into();
    for (has_clients, per_second, is_challenged) in
        [(true, 60_000, false), (true, 200_000, true), (false, 60_000, true)]
    {
        let mut world = World::new();
        world.facts.trusted.extend(has_clients.then_some(balancer));
        assert_eq!(world.run(&[Stream { sources: 1, per_second, ..SYNS }], 2_000).is_some(), is_challenged);
        assert_eq!(
            world.guard.warnings().next(),
            (!is_challenged).then_some(Warning::SourcesTranslated(balancer))
        );
    }
}

#[test]
fn a_crowd_at_a_stalled_or_restarting_server_gets_no_rule() {
    for (usual, outage) in [(Answered, Unanswered), (Answered, Rejected), (Unanswered, Rejected)] {
        let (mut world, crowd) = (World::new(), |reaction| Stream { reaction: (reaction, 0), ..DATAGRAMS });
        world.facts.sockets.insert(7777);
        world.run(&[Stream { per_second: 1_000, ..crowd(usual) }], 4_000);
        world.facts.sockets.retain(|_| outage == Unanswered);
        world.facts.silence = Some(0);
        assert_eq!(world.run(&[crowd(outage)], 7_000), None, "{usual:?}, {outage:?}");
        (world.facts.sockets, world.facts.silence) = ([7777].into(), None);
        assert_eq!(world.run(&[crowd(usual)], 3_000), None, "{usual:?}, {outage:?}");
    }
}

#[test]
fn junk_of_other_lengths_gets_a_rule_that_spares_the_usual_ones_until_it_copies_them() {
    let mut world = game_server();
    world.facts.silence = Some(0);
    world.run(&[Stream { header: |_| udp_of(50_000, 7777, 900), ..DATAGRAMS }], 1_000);
    assert_eq!(world.guard.rules().next().unwrap().kind.passed_lengths(), 128..129);
    world.run(&[DATAGRAMS], 700);
    assert!(world.guard.rules().next().unwrap().kind.passed_lengths().is_empty());
}

#[test]
fn five_requests_tell_junk_from_a_crowd_at_a_quiet_server_and_two_do_not() {
    for (requests, is_armed) in [(2, false), (5, true)] {
        let mut world = World::new();
        world.facts.sockets.insert(7777);
        world.run(&[PLAYERS], 250 * requests);
        world.facts.silence = Some(0);
        world.run(&[], 3_000);
        let junk = Stream { header: |_| udp_of(50_000, 7777, 900), ..DATAGRAMS };
        assert_eq!(world.run(&[junk], 2_000).is_some(), is_armed);
    }
}

#[test]
fn senders_that_were_answered_once_are_banned_unless_they_stream_or_the_server_has_stalled() {
    let junk = |number: u32| {
        udp_carrying(50_000, 7777, &u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes())
    };
    let media = |number: u32| udp_carrying(50_000, 7777, &(0x8008 << 48 | u64::from(number)).to_be_bytes());
    for (header, has_stalled, banned) in
        [(junk as fn(u32) -> _, false, 30), (media, false, 0), (junk, true, 0)]
    {
        let mut world = World::new();
        world.facts.sockets.insert(7777);
        world.run(&[Stream { header, ..PLAYERS }], 500);
        world.facts.silence = has_stalled.then_some(0);
        world.run(&[Stream { header, sources: 30, treatment: Treatment::Wanted, ..DATAGRAMS }], 2_000);
        assert_eq!(world.guard.rules().map(|armed| armed.kind.banned().len()).sum::<usize>(), banned);
    }
}

#[test]
fn the_offices_behind_an_overloaded_server_are_not_banned() {
    // Many phones share each address, and their requests begin with the same bytes.
    let header = |number: u32| udp_carrying(2_000 + (number % 3_000) as u16, 7777, &[b'S'; 100]);
    let kept = Stream { header, sources: 10, treatment: Treatment::Wanted, ..DATAGRAMS };
    let answered = Stream { per_second: kept.per_second / 2, reaction: (Answered, 0), ..kept };
    for (streams, banned) in [(&[answered, kept][..], 0), (&[kept], 10)] {
        let mut world = game_server();
        world.run(streams, 8_000);
        assert_eq!(world.guard.rules().map(|armed| armed.kind.banned().len()).sum::<usize>(), banned);
    }
}

#[test]
fn sources_that_repeat_an_answered_request_are_not_banned() {
    let mut world = game_server();
    let header = |number: u32| udp_carrying(number as u16 | 0x8000, 7777, b"the same request");
    let repeating = Stream { header, sources: 10, per_second: 5 * THRESHOLD, ..PLAYERS };
    assert_eq!(world.run(&[repeating], 4_000), None);
}

#[test]
fn the_last_few_bots_join_a_ban() {
    let header = |number: u32| {
        udp_carrying(50_000, 7777, &u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes())
    };
    let bots = Stream { header, sources: 1, treatment: Treatment::Wanted, ..DATAGRAMS };
    let mut world = World::new();
    world.facts.sockets.insert(7777);
    world.run(&[Stream { header, ..PLAYERS }], 500);
    world.run(&[bots], 2_000);
    // The first bot's excess must not trip the next check.
    world.run(&[], 1_000);
    world.run(&[Stream { sources: 3, per_second: THRESHOLD / 6, ..bots }], 4_000);
    assert_eq!(world.guard.rules().map(|armed| armed.kind.banned().len()).sum::<usize>(), 3);
}

#[test]
fn the_trickle_stops_when_a_server_holds_slots_for_it() {
    let mut world = game_server();
    world.run(&[DATAGRAMS], 3_000);
    world.treatments.clear();
    assert_eq!(world.run(&[Stream { reaction: (Accepted, 1_500), ..DATAGRAMS }], 30_000), Some((50, 30_000)));
    assert_eq!(count(&world, Treatment::Trickled), 1);
}

#[test]
fn the_retry_test_is_lifted_by_a_crowd_that_retries_or_that_is_answered_once() {
    for (reaction, retries, within) in [(Accepted, true, 1_000), (Answered, false, 5_000)] {
        let mut world = game_server();
        world.run(&[DATAGRAMS], 3_000).unwrap();
        let (_, last) =
            world.run(&[Stream { reaction: (reaction, 0), retries, ..DATAGRAMS }], 8_000).unwrap();
        assert!(last <= within, "{reaction:?}: {last}");
    }
}
