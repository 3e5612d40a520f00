//! Tests of the node that has all of a VIP's traffic. The other nodes prefer nothing.

use super::*;

fn set_preferred(lan: &mut Lan, node: usize, is_preferred: bool) {
    let preferred = lan.vips.iter().copied().filter(|_| is_preferred).collect();
    lan.edit(node, |wanted| wanted.preferred = preferred);
}

/// Returns a LAN with one VIP, which node 0 owns, and two other candidates.
fn with_one_vip() -> Lan {
    let mut lan = Lan::new(ipv4_vips(1), 1);
    lan.run(10_000);
    lan.join();
    lan.join();
    lan.run(4000);
    assert_owner(&lan, 0);
    lan
}

/// Runs the LAN, and returns how often the router has learned another MAC address. Some node must answer all the time.
fn moves_within(lan: &mut Lan, milliseconds: u64) -> usize {
    let mut moves = 0;
    for _ in 0..milliseconds / 25 {
        let before = lan.cache.clone();
        lan.run(25);
        moves += usize::from(lan.cache != before);
        let is_answered = (0..lan.nodes.len()).any(|node| !lan.outcome(node).announced.is_empty());
        assert!(is_answered, "no node answers for the VIP");
    }
    moves
}

#[test]
fn a_preferred_node_takes_the_vip_without_a_gap_and_keeps_it() {
    let mut lan = with_one_vip();
    set_preferred(&mut lan, 1, true);
    assert_eq!(moves_within(&mut lan, 2600), 1);
    assert_owner(&lan, 1);
    set_preferred(&mut lan, 1, false);
    assert_eq!(moves_within(&mut lan, 60_000), 0);
}

#[test]
fn a_takeover_survives_lost_heartbeats() {
    let mut lan = with_one_vip();
    lan.lost_of_three = 1;
    set_preferred(&mut lan, 1, true);
    moves_within(&mut lan, 8000);
    assert_owner(&lan, 1);
}

#[test]
fn many_vips_move_within_the_arp_limit() {
    let mut lan = with_candidates(2);
    set_preferred(&mut lan, 2, true);
    lan.run(5000);
    assert_owner(&lan, 2);
    assert!(lan.peak_arp_rate() <= 10, "{}", lan.peak_arp_rate());
}

#[test]
fn a_brief_preference_moves_nothing() {
    let mut lan = with_one_vip();
    for node in [1, 2, 1, 2] {
        set_preferred(&mut lan, node, true);
        assert_eq!(moves_within(&mut lan, 1900), 0);
        set_preferred(&mut lan, node, false);
    }
}

#[test]
fn two_preferred_nodes_do_not_take_turns() {
    let mut lan = with_one_vip();
    set_preferred(&mut lan, 1, true);
    set_preferred(&mut lan, 2, true);
    moves_within(&mut lan, 6000);
    lan.known_owners();
    assert_eq!(moves_within(&mut lan, 60_000), 0);
}

#[test]
fn a_preferred_node_that_may_serve_worse_takes_nothing() {
    let handicaps: [fn(&mut Lan); 3] = [
        |lan| set_fit(lan, 1, false),
        |lan| lan.edit(1, |wanted| wanted.held_back = wanted.preferred.clone()),
        |lan| set_plan(lan, 0, 2, 2),
    ];
    for handicap in handicaps {
        let mut lan = with_one_vip();
        set_preferred(&mut lan, 1, true);
        handicap(&mut lan);
        assert_eq!(moves_within(&mut lan, 20_000), 0);
        assert_owner(&lan, 0);
    }
}

#[test]
fn a_preferred_node_waits_while_the_owner_has_pinned_the_vip() {
    let mut lan = with_one_vip();
    set_preferred(&mut lan, 1, true);
    let vips = BTreeSet::from_iter(lan.vips.clone());
    lan.edit(0, |wanted| wanted.pinned = vips);
    assert_eq!(moves_within(&mut lan, 20_000), 0);
    lan.edit(0, |wanted| wanted.pinned.clear());
    assert_eq!(moves_within(&mut lan, 1000), 1);
    assert_owner(&lan, 1);
}

#[test]
fn the_vip_of_a_dead_preferred_node_fails_over_in_the_usual_time() {
    let mut lan = with_one_vip();
    set_preferred(&mut lan, 1, true);
    lan.run(5000);
    lan.power_off(1);
    lan.run(2050);
    assert_ne!(lan.known_owners(), [1]);
}

#[test]
fn a_preferred_node_does_not_announce_an_address_that_a_host_uses() {
    let mut lan = Lan::new(ipv4_vips(1), 1);
    lan.hosts.insert(lan.vips[0], HOST);
    lan.run(5000);
    lan.join();
    set_preferred(&mut lan, 1, true);
    lan.run(10_000);
    assert!(lan.outcome(1).announced.is_empty());
}
