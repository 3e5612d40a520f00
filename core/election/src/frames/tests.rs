use std::time::Instant;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::heartbeat::{MAX_ENTRIES, MAX_NAMED_NODES, Page};
use super::*;
use crate::announcer::Announcer;
use crate::claim::{Claim, Stage};
use crate::{Announcements, Binding};

const MAC: Mac = [2, 0, 0, 0, 0, 1];

/// Builds a neighbour's request for the VIP.
pub fn request(vip: IpAddr, mac: Mac) -> Vec<u8> {
    match vip {
        IpAddr::V4(vip) => arp::frame([0xff; 6], arp::REQUEST, (mac, [192, 0, 2, 1].into()), ([0; 6], vip)),
        IpAddr::V6(vip) => ndp::unicast_solicitation([0xff; 6], mac, vip),
    }
}

fn vips() -> [IpAddr; 2] {
    ["192.0.2.10", "2001:db8::10"].map(|vip| vip.parse().expect("an address"))
}

#[test]
fn each_kind_of_frame_is_recognized() {
    for vip in vips() {
        assert_eq!(parse(&broadcast(vip, MAC)), Some(Message::Advertisement { address: vip, sender: MAC }));
        assert_eq!(parse(&broadcast(vip, [0xff; 6])), None, "the sender is not unicast");
        let Some(Message::Request(probe)) = parse(&probe(vip, MAC)) else { panic!("a probe is a request") };
        assert!(probe.target == vip && probe.sender_address.is_unspecified());
    }
}

#[test]
fn a_routed_or_corrupt_advertisement_is_ignored() {
    let (hop_limit, target) = (21, 70);
    for position in [hop_limit, target] {
        let mut frame = broadcast(vips()[1], MAC);
        frame[position] ^= 1;
        assert_eq!(parse(&frame), None, "byte {position}");
    }
}

#[test]
fn the_heartbeat_format_is_frozen() {
    let claim = Claim { stage: Stage::Active, is_fit: true, is_in_demand: false, since: 5, revision: 6 };
    let heartbeat = Heartbeat {
        is_starting: true,
        epoch: [1, 2, 3],
        digest: 4,
        address: Some([192, 0, 2, 1].into()),
        resend: vec![MAC],
        alive: vec![],
        page: Some(Page { is_first: true, is_last: false }),
        entries: vec![(vips()[0], Some(claim))],
        revision: 0,
    };
    let expected = [
        &b"\x03SLUCE"[..],
        &MAC,
        b"\x88\xb5SLCE\x01\x07",
        &[1_u64, 2, 3, 4].map(u64::to_be_bytes).concat(),
        &[4, 192, 0, 2, 1, 1],
        &MAC,
        &[0, 1, 4, 192, 0, 2, 10, 7, 0, 0, 0, 5, 0, 0, 0, 6],
    ];
    assert_eq!(heartbeat.frame(MAC), expected.concat());
}

fn any_heartbeat() -> impl Strategy<Value = Heartbeat> {
    let stage = prop::sample::select(&[Stage::Yielded, Stage::Pending, Stage::Active][..]);
    let claim = (stage, any::<(bool, bool, u32, u32)>()).prop_map(
        |(stage, (is_fit, is_in_demand, since, revision))| Claim {
            stage,
            is_fit,
            is_in_demand,
            since,
            revision,
        },
    );
    let vip = prop_oneof![any::<IpAddr>(), prop::sample::select(vips().to_vec())];
    let entries = prop::collection::btree_map(vip, prop::option::of(claim), 0..=MAX_ENTRIES);
    let nodes = || prop::collection::vec(any::<Mac>(), 0..=MAX_NAMED_NODES);
    (any::<(bool, [u64; 3], u64, Option<IpAddr>, Option<(bool, bool)>)>(), nodes(), nodes(), entries)
        .prop_map(|((is_starting, epoch, digest, address, page), resend, alive, entries)| Heartbeat {
            is_starting,
            epoch,
            digest,
            address,
            resend,
            alive,
            page: page.map(|(is_first, is_last)| Page { is_first, is_last }),
            entries: entries.into_iter().collect(),
            revision: digest as u32 * u32::from(is_starting),
        })
}

fn any_frame() -> impl Strategy<Value = Vec<u8>> {
    let builders = [request as fn(IpAddr, Mac) -> Vec<u8>, probe, broadcast];
    prop_oneof![
        any_heartbeat().prop_map(|heartbeat| heartbeat.frame(MAC)),
        (0..builders.len(), 0..2usize).prop_map(move |(kind, family)| builders[kind](vips()[family], MAC)),
    ]
}

fn damaged_frame() -> impl Strategy<Value = Vec<u8>> {
    let edits = prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..4);
    (any_frame(), edits, 0..2000usize).prop_map(|(mut frame, edits, length)| {
        for (position, byte) in edits {
            *position.get_mut(&mut frame) = byte;
        }
        frame.truncate(length);
        frame
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn a_heartbeat_survives_encoding_and_fits_the_smallest_mtu(heartbeat in any_heartbeat()) {
        let frame = heartbeat.frame(MAC);
        prop_assert!(frame.len() <= 14 + 1280);
        prop_assert_eq!(parse(&frame), Some(Message::Heartbeat { heartbeat, sender: MAC }));
    }

    #[test]
    fn damaged_frames_cause_no_panic(frames in prop::collection::vec(damaged_frame(), 8)) {
        let vips = vips().map(|address| Binding { ifindex: 2, address, mac: [2; 6] }).into();
        let (mut announcer, mut now) = (Announcer::default(), Instant::now());
        announcer.update(&Announcements { vips, ..Announcements::default() }, now);
        for frame in frames {
            now += std::time::Duration::from_millis(400);
            announcer.receive(2, &frame, now);
            announcer.poll(now, 0);
        }
    }
}
