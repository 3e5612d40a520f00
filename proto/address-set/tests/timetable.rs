//! Tests that a timetable removes exactly the addresses whose entries have all expired.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use proptest::collection::vec;
use proptest::prelude::*;
use sluice_address_set::{AddressSet, Shard, Timetable};

/// Prefixes within one /24, so that most of them overlap.
fn prefix() -> impl Strategy<Value = IpNet> {
    (any::<u8>(), 25..=32u8)
        .prop_map(|(host, length)| IpNet::new_assert([192, 0, 2, host].into(), length).trunc())
}

fn decoded(timetable: &Timetable) -> Timetable {
    let (manifest, shards) = timetable.shards();
    let bytes = |hash| shards.iter().find(|shard| shard.hash == hash).map(|shard| &shard.bytes);
    Timetable::from_shards(&manifest.shards, bytes).expect("its own shards")
}

proptest! {
    #[test]
    fn a_node_arrives_at_the_contents_that_the_operator_would_send(
        lasting in vec(prefix(), 0..8),
        timed in vec((1..6i64, prefix()), 0..24),
    ) {
        let contents = |now: i64| {
            let live = timed.iter().filter(|(at, _)| *at > now).map(|(_, prefix)| *prefix);
            AddressSet::collect(live.chain(lasting.iter().copied()))
        };
        let timetable = decoded(&Timetable::new(&timed, &contents(i64::MAX)));
        for now in 0..6 {
            prop_assert_eq!(contents(0).without(&timetable.expired(now)), contents(now));
        }
    }
}

#[test]
fn the_encoding_is_a_time_and_a_prefix() {
    let timed = [(0x0102, "2001:db8::/32".parse().unwrap()), (1, "192.0.2.0/24".parse().unwrap())];
    let timetable = Timetable::new(&timed, &AddressSet::default());
    let bytes: Vec<u8> = timetable.shards().1.into_iter().flat_map(|shard| shard.bytes).collect();
    assert_eq!(bytes, b"\0\0\0\0\0\0\0\x01\x18\xc0\0\x02\0\0\0\0\0\0\x01\x02\x60\x20\x01\x0d\xb8");
    assert_eq!([0, 1, 0x0102].map(|after| timetable.next_expiry(after)), [Some(1), Some(0x0102), None]);
}

#[test]
fn a_new_entry_and_an_expired_one_leave_the_other_shards_alone() {
    let timed: Vec<(i64, IpNet)> =
        (0..20_000u32).map(|n| (n.into(), IpAddr::from(Ipv4Addr::from(0xc612_0000 + n)).into())).collect();
    let shards = |timed: &[(i64, IpNet)]| Timetable::new(timed, &AddressSet::default()).shards().1;
    let (before, after): (Vec<Shard>, _) = (shards(&timed[..19_999]), shards(&timed[1..]));
    assert!(before.len() > 10, "{} shards", before.len());
    assert!(after.iter().filter(|shard| !before.contains(shard)).count() <= 2);
}

#[test]
fn a_record_keeps_a_pending_time_within_the_tolerance() {
    let prefix: IpNet = "192.0.2.7/32".parse().unwrap();
    let until = |expiry: i64| Timetable::new(&[(expiry, prefix)], &AddressSet::default());
    for (now, new, expected) in [(0, 90, 100), (0, 110, 100), (0, 111, 111), (0, 89, 89), (100, 105, 105)] {
        let aligned = until(new).aligned_with(&until(100), now, 10);
        assert_eq!(aligned.expiry_of(prefix.addr()), Some(expected), "{new} at {now}");
    }
}
