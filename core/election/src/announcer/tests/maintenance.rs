//! Tests of a node that hands its VIPs over, and of the VIPs' return.

use super::*;

const VIPS: u32 = 12;

/// Returns a LAN on which node 0 has all VIPs, and two more nodes have joined.
fn gathered(vips: u32) -> Lan {
    let mut lan = Lan::new(ipv4_vips(vips), 1);
    lan.run(20_000);
    lan.join();
    lan.join();
    lan.run(4000);
    assert_owner(&lan, 0);
    lan
}

fn set_leaving(lan: &mut Lan, node: usize) {
    let vips = lan.vips.iter().copied().collect();
    lan.edit(node, |wanted| wanted.leaving = vips);
}

fn allow_spreading(lan: &mut Lan) {
    for node in 0..lan.nodes.len() {
        let vips = lan.vips.iter().copied().collect();
        lan.edit(node, |wanted| wanted.spreadable = vips);
    }
}

/// Runs the LAN, and returns the number of VIPs on each node. Some node must answer for each VIP all the time.
fn counts_after(lan: &mut Lan, milliseconds: u64) -> Vec<usize> {
    let announced = |lan: &Lan| Vec::from_iter((0..lan.nodes.len()).map(|node| lan.outcome(node).announced));
    for _ in 0..milliseconds / 25 {
        lan.run(25);
        let all = announced(lan);
        assert!(lan.vips.iter().all(|vip| all.iter().any(|vips| vips.contains(vip))), "{all:?}");
    }
    announced(lan).iter().map(|vips| vips.len()).collect()
}

#[test]
fn a_leaving_node_hands_its_vips_over_without_a_gap() {
    let mut lan = gathered(VIPS);
    set_leaving(&mut lan, 0);
    assert_eq!(counts_after(&mut lan, 500)[0], 0);
    counts_after(&mut lan, 5000);
    assert_eq!(lan.known_owners(), lan.owners());
    assert!(lan.peak_arp_rate() <= 10, "{}", lan.peak_arp_rate());
}

#[test]
fn a_leaving_node_keeps_its_vips_unless_another_serves_them_well() {
    let mut lan = gathered(VIPS);
    let vips = lan.vips.iter().copied().collect();
    lan.edit(1, |wanted| wanted.last_resort = vips);
    set_leaving(&mut lan, 2);
    set_leaving(&mut lan, 0);
    assert_eq!(counts_after(&mut lan, 10_000), [12, 0, 0]);
}

#[test]
fn gathered_vips_spread_out_without_a_gap_and_then_stay() {
    let mut lan = gathered(VIPS);
    assert_eq!(counts_after(&mut lan, 60_000), [12, 0, 0]);
    allow_spreading(&mut lan);
    assert_eq!(counts_after(&mut lan, 29_000), [12, 0, 0]);
    assert_eq!(counts_after(&mut lan, 15_000), [4, 4, 4]);
    let owners = lan.owners();
    counts_after(&mut lan, 60_000);
    assert_eq!(lan.owners(), owners);
    assert_eq!(lan.known_owners(), owners);
}

#[test]
fn a_single_vip_does_not_move_to_an_idle_node() {
    let mut lan = gathered(1);
    allow_spreading(&mut lan);
    assert_eq!(counts_after(&mut lan, 60_000), [1, 0, 0]);
}
