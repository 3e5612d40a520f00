mod maintenance;
mod preference;

use super::simulation::{Lan, ipv4_vips, mac, own_address};
use super::*;

const HOST: Mac = [2, 0, 0, 0, 2, 0];

/// Returns a LAN on which node 0 owns every VIP.
fn with_candidates(count: usize) -> Lan {
    let mut lan = Lan::settled(1);
    for _ in 0..count {
        lan.join();
    }
    lan.run(4000);
    assert_owner(&lan, 0);
    lan
}

#[track_caller]
fn assert_owner(lan: &Lan, node: usize) {
    assert_eq!(lan.known_owners(), vec![node; lan.vips.len()]);
}

fn set_plan(lan: &mut Lan, node: usize, index: u64, revision: u32) {
    let revisions = lan.vips.iter().map(|vip| (*vip, revision)).collect();
    lan.edit(node, |wanted| (wanted.epoch, wanted.revisions) = ([1, 1, index], revisions));
}

fn set_fit(lan: &mut Lan, node: usize, is_fit: bool) {
    let last_resort = lan.vips.iter().copied().filter(|_| !is_fit).collect();
    lan.edit(node, |wanted| wanted.last_resort = last_resort);
}

#[test]
fn candidates_share_the_vips_of_a_dead_node_after_two_seconds() {
    let mut lan = Lan::settled(4);
    let before = lan.known_owners();
    assert!(BTreeSet::from_iter(&before).len() > 2, "{before:?}");
    lan.power_off(before[0]);
    lan.run(2050);
    lan.owners();
    lan.run(500);
    for (now, then) in lan.known_owners().iter().zip(&before) {
        assert_eq!(now == then, *then != before[0]);
    }
}

#[test]
fn two_lost_heartbeats_in_a_row_cause_no_takeover() {
    let mut lan = with_candidates(2);
    // Without kernels that answer, only heartbeats count.
    lan.hosts.clear();
    lan.lost_of_three = 2;
    lan.run(60_000);
    assert_owner(&lan, 0);
}

#[test]
fn a_joining_node_takes_nothing_and_sends_no_arp() {
    let lan = with_candidates(3);
    assert!(lan.nodes[1..].iter().all(|node| node.arp.is_empty()));
}

#[test]
fn a_node_keeps_its_vips_while_its_agent_restarts() {
    let mut lan = Lan::settled(12);
    let before = lan.known_owners();
    for node in BTreeSet::from_iter(before.clone()) {
        lan.nodes[node].agent = None;
        lan.run(8000);
        lan.start(node);
        lan.run(5000);
        assert_eq!(lan.known_owners(), before);
    }
    assert!(lan.peak_arp_rate() <= 10, "{}", lan.peak_arp_rate());
}

#[test]
fn a_node_without_an_agent_loses_its_vips_after_ten_seconds_or_when_it_dies() {
    for (is_dying, wait) in [(false, 7500), (true, 2050)] {
        let mut lan = with_candidates(2);
        lan.nodes[0].agent = None;
        lan.run(3000);
        if is_dying {
            lan.power_off(0);
        }
        lan.run(wait);
        lan.owners();
    }
}

#[test]
fn a_node_that_boots_takes_no_vip_from_an_owner_whose_agent_is_away() {
    for (booting, other) in [(1, 2), (2, 1)] {
        let mut lan = with_candidates(2);
        lan.power_off(booting);
        lan.run(3000);
        lan.nodes[0].agent = None;
        lan.run(1500);
        lan.start(booting);
        let vips = BTreeSet::from_iter(lan.vips.iter().copied());
        lan.edit(booting, |wanted| wanted.held_back = vips);
        for _ in 0..150 {
            lan.run(100);
            assert_eq!(lan.nodes[booting].agent.as_ref().unwrap().outcome().announced, BTreeSet::new());
        }
        assert_owner(&lan, other);
    }
}

#[test]
fn a_restarted_agent_releases_the_vips_that_it_no_longer_serves() {
    let mut lan = with_candidates(1);
    lan.start(0);
    lan.run(200);
    lan.edit(0, |wanted| wanted.vips.clear());
    lan.run(1500);
    assert_eq!(lan.owners(), [1; 16]);
}

#[test]
fn an_agent_in_a_crash_loop_loses_its_vips() {
    let mut lan = with_candidates(1);
    for _ in 0..40 {
        lan.start(0);
        lan.run(400);
    }
    assert_owner(&lan, 1);
}

#[test]
fn a_withdrawn_vip_moves_at_once() {
    let mut lan = with_candidates(1);
    lan.edit(0, |wanted| *wanted = Announcements::default());
    lan.run(450);
    assert_eq!(lan.owners(), [1; 16]);
    lan.run(2000);
    assert_eq!(lan.nodes[0].agent.as_ref().unwrap().idle_until(lan.now), None);
}

#[test]
fn the_senior_owner_wins_after_a_partition_and_corrects_the_router() {
    for isolated in [0, 1] {
        let mut lan = with_candidates(1);
        lan.nodes[isolated].side = 1;
        lan.run(10_000);
        assert_eq!([0, 1].map(|node| lan.outcome(node).announced.len()), [16, 16]);
        lan.nodes[isolated].side = 0;
        lan.run(2500);
        assert_owner(&lan, 0);
    }
}

#[test]
fn an_owner_corrects_the_router_after_a_rival_that_cannot_hear_it_has_answered() {
    let mut lan = with_candidates(1);
    let vip = lan.vips[0];
    lan.nodes[1].is_deaf_to_heartbeats = true;
    lan.run(25_000);
    lan.ask(vip);
    assert_eq!(lan.cache[&vip], mac(1));
    lan.run(600);
    assert_eq!(lan.cache[&vip], mac(0));
}

/// Cuts node 0 off until node 1 has taken its VIPs over. Node 2 is no candidate, and only sends heartbeats.
fn with_isolated_owner() -> Lan {
    let mut lan = with_candidates(2);
    let vips = BTreeSet::from_iter(lan.vips.iter().copied());
    lan.edit(2, |wanted| wanted.vips.clear());
    lan.nodes[0].side = 1;
    lan.edit(0, |wanted| (wanted.held_back, wanted.was_cut_off) = (vips, true));
    lan.run(10_000);
    assert!(lan.cache.values().all(|known| *known == mac(1)));
    lan
}

#[test]
fn an_isolated_owner_corrects_the_router_if_its_successor_is_gone_when_it_returns() {
    let mut lan = with_isolated_owner();
    lan.power_off(1);
    lan.nodes[0].side = 0;
    lan.run(4200);
    assert_owner(&lan, 0);
}

#[test]
fn an_isolated_owner_attracts_no_traffic_if_a_fit_node_can_serve_when_it_returns() {
    for (delay, next_owner) in (0..500).step_by(100).flat_map(|delay| [(delay, 1), (delay, 3)]) {
        let mut lan = with_isolated_owner();
        lan.join();
        lan.run(4000 + delay);
        if next_owner != 1 {
            lan.power_off(1);
        }
        lan.nodes[0].side = 0;
        for _ in 0..200 {
            lan.run(25);
            assert!(lan.cache.values().all(|known| *known != mac(0)), "{delay} {next_owner}");
        }
        assert_owner(&lan, next_owner);
    }
}

#[test]
fn a_last_resort_owner_yields_only_to_a_fit_node() {
    let mut lan = with_candidates(2);
    for node in 0..3 {
        set_fit(&mut lan, node, false);
        lan.run(200);
    }
    lan.run(5000);
    assert_owner(&lan, 0);
    set_fit(&mut lan, 2, true);
    lan.run(950);
    assert_eq!(lan.owners(), [2; 16]);
    set_fit(&mut lan, 0, true);
    lan.run(5000);
    assert_owner(&lan, 2);
    lan.power_off(2);
    lan.run(3500);
    assert_owner(&lan, 0);
    lan.power_off(0);
    lan.run(3500);
    assert_owner(&lan, 1);
}

#[test]
fn a_node_that_holds_back_keeps_its_vips_and_takes_others_last() {
    let mut lan = with_candidates(2);
    let vips = BTreeSet::from_iter(lan.vips.iter().copied());
    for node in [0, 1] {
        lan.edit(node, |wanted| wanted.held_back.clone_from(&vips));
    }
    lan.run(5000);
    assert_owner(&lan, 0);
    for (owner, successor) in [(0, 2), (2, 1)] {
        lan.power_off(owner);
        lan.run(3500);
        assert_owner(&lan, successor);
    }
}

#[test]
fn an_owner_that_was_cut_off_yields_even_with_a_newer_plan() {
    let mut lan = with_candidates(1);
    let vips = BTreeSet::from_iter(lan.vips.iter().copied());
    set_plan(&mut lan, 1, 1, 1);
    set_plan(&mut lan, 0, 2, 2);
    lan.edit(0, |wanted| (wanted.held_back, wanted.was_cut_off) = (vips, true));
    lan.run(8000);
    assert_owner(&lan, 1);
}

#[test]
fn a_stale_owner_yields_after_five_seconds() {
    let mut lan = with_candidates(2);
    set_plan(&mut lan, 2, 1, 1);
    lan.run(4900);
    assert_owner(&lan, 0);
    lan.run(2000);
    assert_owner(&lan, 2);
    set_plan(&mut lan, 0, 2, 1);
    lan.run(10_000);
    assert_owner(&lan, 2);
}

#[test]
fn an_unaffected_or_slightly_late_owner_is_not_stale() {
    let mut lan = with_candidates(1);
    set_plan(&mut lan, 1, 1, 0);
    lan.run(20_000);
    assert_owner(&lan, 0);
    // The owner never has the newest plan, but gets each one a second later.
    for index in 2..40 {
        set_plan(&mut lan, 1, index + 2, index as u32 + 2);
        set_plan(&mut lan, 0, index, index as u32);
        lan.run(500);
    }
    assert_owner(&lan, 0);
}

#[test]
fn an_address_of_another_host_is_reported_until_the_host_leaves() {
    for vip in ["192.0.2.200", "2001:db8::200"].map(|vip| vip.parse().unwrap()) {
        let mut lan = Lan::new(vec![vip], 2);
        lan.hosts.insert(vip, HOST);
        for _ in 0..400 {
            lan.run(25);
            assert!(lan.outcome(0).announced.is_empty() && lan.outcome(1).announced.is_empty());
        }
        let conflicts: Vec<_> = (0..2).flat_map(|node| lan.outcome(node).conflicts).collect();
        assert_eq!(conflicts, [(vip, Conflict::Host(HOST))]);
        lan.hosts.remove(&vip);
        lan.run(4000);
        assert!(lan.outcome(lan.known_owners()[0]).conflicts.is_empty());
    }
}

#[test]
fn a_host_that_appears_later_is_reported_and_stops_no_service() {
    let mut lan = Lan::settled(1);
    let vip = lan.vips[0];
    lan.hosts.insert(vip, HOST);
    lan.deliver(0, &frames::broadcast(vip, HOST));
    lan.run(10_000);
    assert_eq!((lan.owners()[0], lan.outcome(0).conflicts), (0, [(vip, Conflict::Host(HOST))].into()));
    lan.hosts.remove(&vip);
    lan.run(4000);
    assert_owner(&lan, 0);
}

#[test]
fn the_answer_of_a_sluice_node_blocks_nothing() {
    let mut lan = Lan::new(ipv4_vips(1), 2);
    lan.edit(1, |wanted| wanted.vips.clear());
    lan.hosts.insert(lan.vips[0], mac(1));
    lan.run(2000);
    assert_owner(&lan, 0);
    assert!(lan.outcome(0).conflicts.is_empty());
}

#[test]
fn a_burst_of_new_vips_is_answered_within_three_seconds() {
    let mut lan = Lan::new(ipv4_vips(200), 1);
    let (asked, taken) = (lan.vips[150], lan.vips[199]);
    lan.hosts.insert(taken, HOST);
    lan.ask(asked);
    lan.ask(taken);
    lan.run(1800);
    assert_eq!(lan.cache.get(&asked), Some(&mac(0)));
    lan.run(1100);
    let outcome = lan.outcome(0);
    assert_eq!((outcome.announced.len(), outcome.conflicts), (199, [(taken, Conflict::Host(HOST))].into()));
}

#[test]
fn traffic_does_not_grow_with_the_number_of_vips() {
    for vips in [10, 100] {
        let mut lan = Lan::new(ipv4_vips(vips), 1);
        lan.run(90_000);
        lan.reset_counters();
        lan.run(60_000);
        assert_eq!((lan.nodes[0].arp.len(), lan.nodes[0].heartbeat_bytes), (12, 120 * 60), "{vips} VIPs");
    }
}

#[test]
fn two_thousand_vips_fail_over_within_the_arp_limit_and_the_used_ones_first() {
    let mut lan = Lan::new(ipv4_vips(2000), 1);
    let used = lan.vips[1234];
    lan.run(1000);
    lan.ask(used);
    // The new node misses all claims, and has to ask for them.
    lan.join();
    lan.run(3000);
    assert_eq!(lan.owners(), [0; 2000]);
    assert!(lan.nodes[1].arp.is_empty());
    lan.power_off(0);
    lan.run(2200);
    assert_eq!(lan.cache.get(&used), Some(&mac(1)));
    lan.run(2000);
    assert_eq!(lan.owners(), [1; 2000]);
    assert_eq!(lan.peak_arp_rate(), 10);
}

#[test]
fn lost_changes_are_repaired() {
    let mut lan = Lan::new(ipv4_vips(100), 1);
    lan.run(4000);
    lan.join();
    lan.run(4000);
    lan.lost_of_three = 3;
    lan.edit(0, |wanted| wanted.vips = wanted.vips.iter().copied().skip(1).step_by(2).take(49).collect());
    lan.run(100);
    lan.lost_of_three = 0;
    lan.run(3500);
    assert_eq!(lan.owners().iter().sum::<usize>(), 51);
}

#[test]
fn a_gained_backend_address_is_broadcast_three_times() {
    let backend = Binding { ifindex: 2, address: own_address(0), mac: mac(0) };
    let mut lan = Lan::new(vec![], 1);
    for _ in 0..2 {
        lan.edit(0, |wanted| {
            *wanted = Announcements { backends: [backend].into(), ..Announcements::default() }
        });
        lan.run(2000);
    }
    assert_eq!((lan.nodes[0].arp.len(), lan.cache.get(&backend.address)), (3, Some(&backend.mac)));
}

#[test]
fn a_requested_vip_is_probed_before_it_is_answered() {
    let mut lan = Lan::new(ipv4_vips(200), 1);
    let (free, taken) = (lan.vips[198], lan.vips[199]);
    lan.run(4000);
    lan.ask(free);
    lan.ask(taken);
    lan.hosts.insert(taken, HOST);
    lan.run(800);
    assert_eq!([free, taken].map(|vip| lan.cache.get(&vip).copied()), [Some(mac(0)), None]);
}

#[test]
fn a_candidate_answers_for_an_owner_whose_agent_is_down() {
    let mut lan = with_candidates(3);
    lan.nodes[0].agent = None;
    lan.run(3000);
    lan.cache.clear();
    for vip in lan.vips.clone() {
        lan.ask(vip);
        assert_eq!(lan.cache.get(&vip), Some(&mac(0)), "{vip}");
    }
}

#[test]
fn with_bursts_all_vips_fail_over_at_once() {
    let mut lan = Lan::new(ipv4_vips(300), 2);
    (0..2).for_each(|node| lan.edit(node, |wanted| wanted.allows_bursts = true));
    lan.run(4000);
    lan.power_off(0);
    lan.run(2500);
    assert_owner(&lan, 1);
}

#[test]
fn a_settled_node_is_polled_at_most_four_times_per_second() {
    let mut lan = Lan::settled(3);
    let before = lan.nodes[0].polls;
    lan.run(10_000);
    assert!(lan.nodes[0].polls - before <= 40, "{} polls", lan.nodes[0].polls - before);
}
