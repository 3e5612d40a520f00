//! Traffic that must not get a pattern.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_flood::mine::{Options, mine};
use sluice_frames::udp_carrying;

use super::clients::{APPLE, Clients, DNS, ECHO, EMBEDDED, FEW, HTTP, LINUX, MANY, WINDOWS};
use super::floods::{FLOODS, Flood};
use super::frames::{Frame, Sender, noise, sample, segment};

/// Returns the patterns for a surge beside a tenth as much ordinary traffic.
fn patterns(random: &mut StdRng, surge: Vec<Frame>, usual: Clients, baseline: usize) -> Vec<String> {
    let attack = sample(&[usual.frames(random, surge.len() / 10), surge].concat());
    let baseline = sample(&usual.frames(random, baseline));
    let analyses = [None, Some(0.9)]
        .map(|excess_share| mine(&attack, &baseline, &Options { excess_share, ..Options::default() }));
    assert!(analyses.iter().all(|analysis| !analysis.patterns.is_empty() || analysis.remainder.is_some()));
    analyses
        .iter()
        .flat_map(|analysis| &analysis.patterns)
        .map(|pattern| format!("{:?}", pattern.to_match()))
        .collect()
}

#[test]
fn a_flash_crowd_of_new_clients_gets_no_pattern() {
    let mut failures = Vec::new();
    for seed in 0..300 {
        let random = &mut StdRng::seed_from_u64(seed);
        let crowd = Clients {
            first_host: 0x6400_0000,
            hosts: [1, 4, 30, 100_000][random.random_range(0..4)],
            stacks: [&[LINUX][..], &[WINDOWS], &[APPLE], &[EMBEDDED], &[LINUX, WINDOWS, APPLE]]
                [random.random_range(0..5)],
            services: [&[HTTP][..], &[DNS], &[ECHO], FEW.services][random.random_range(0..4)],
            name_length: [12, 13, 20, 60][random.random_range(0..4)],
            is_ipv6: random.random_bool(0.2),
            sequence: random.random_range(0..1 << 40),
        };
        let usual = if random.random_bool(0.3) { MANY } else { FEW };
        let (size, baseline) =
            ([200, 1000][random.random_range(0..2)], [0, 300, 600, 3000][random.random_range(0..4)]);
        let surge = crowd.frames(random, size);
        let mined = patterns(random, surge, usual, baseline);
        if !mined.is_empty() {
            failures.push(format!(
                "seed {seed}, {crowd:?}, baseline {baseline} of {} hosts: {mined:?}",
                usual.hosts
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

type Maker = fn(&mut StdRng, Sender) -> Frame;

fn assert_no_pattern(cases: &[(&str, Maker)]) {
    for (name, make) in cases {
        for (usual, baseline) in [(FEW, 0), (FEW, 300), (FEW, 4000), (MANY, 4000)] {
            let random = &mut StdRng::seed_from_u64(0);
            let frame = |_| {
                let sender = Sender { host: random.random(), ttl: 57, is_ipv6: false };
                make(random, sender)
            };
            let surge = (0..1000).map(frame).collect();
            assert_eq!(
                patterns(random, surge, usual, baseline),
                [""; 0],
                "{name}, {baseline} of {} hosts",
                usual.hosts
            );
        }
    }
}

fn tcp(random: &mut StdRng, from: Sender, flags: u8, words: u8, window: u16) -> Frame {
    let ports = (random.random_range(1024..=u16::MAX), HTTP);
    let header = segment(random, ports, flags, words, window);
    from.frame(random, 6, &header)
}

#[test]
fn a_flood_that_imitates_clients_gets_no_pattern() {
    assert_no_pattern(&[
        ("the SYN of Linux", |random, from| tcp(random, from, 0x02, 10, 64_240)),
        ("the SYN of Windows", |random, from| tcp(random, from, 0x02, 8, 64_240)),
        ("the ACK of Linux", |random, from| tcp(random, from, 0x10, 8, 502)),
        ("random bytes of the usual size", |random, from| {
            let datagram = udp_carrying(random.random(), ECHO, &noise(random, 32));
            from.frame(random, 17, &datagram)
        }),
    ]);
}

#[test]
fn a_transfer_or_ordinary_replies_get_no_pattern() {
    assert_no_pattern(&[
        ("an encrypted download", |random, from| {
            let datagram = udp_carrying(443, 51_000, &noise(random, 1350));
            Sender { host: 7, ..from }.frame(random, 17, &datagram)
        }),
        ("an upload", |random, from| {
            let bytes = [segment(random, (51_000, HTTP), 0x10, 8, 502), noise(random, 1448)].concat();
            Sender { host: 7, ..from }.frame(random, 6, &bytes)
        }),
        ("an IPsec tunnel", |random, from| {
            let bytes = noise(random, 1400);
            Sender { host: 7, ..from }.frame(random, 50, &bytes)
        }),
        ("small DNS replies", |random, from| {
            let size = random.random_range(40..300);
            let datagram = udp_carrying(53, random.random_range(32_768..61_000), &noise(random, size));
            from.frame(random, 17, &datagram)
        }),
        ("time replies", |random, from| {
            let datagram = udp_carrying(123, 123, &[vec![0x24], noise(random, 47)].concat());
            from.frame(random, 17, &datagram)
        }),
    ]);
}

#[test]
fn only_known_floods_get_a_pattern_with_a_thin_baseline() {
    for flood in FLOODS.iter().filter(|flood| flood.needs_baseline) {
        let random = &mut StdRng::seed_from_u64(0);
        let surge = flood.frames(random, 500, false);
        assert_eq!(patterns(random, surge, FEW, 300), [""; 0], "{}", flood.name);
    }
}

#[test]
fn a_flood_that_is_also_in_the_baseline_gets_no_pattern() {
    for flood in FLOODS {
        let random = &mut StdRng::seed_from_u64(0);
        let baseline = sample(&[FEW.frames(random, 1000), flood.frames(random, 1000, false)].concat());
        let analysis = mine(&sample(&flood.frames(random, 500, false)), &baseline, &Options::default());
        assert_eq!(analysis.patterns, [], "{}", flood.name);
    }
}

#[test]
fn resets_that_clients_also_send_are_not_dropped_with_a_reflection() {
    let random = &mut StdRng::seed_from_u64(0);
    let flood = sample(&Flood::named("SYN-ACK reflection").frames(random, 1000, false));
    let server = Sender { host: 7, ttl: 50, is_ipv6: false };
    let reset = |port| {
        let header = segment(random, (port, 40_000), 0x14, 5, 0);
        server.frame(random, 6, &header)
    };
    let resets = [80, 443].map(reset);
    let baseline = sample(&[FEW.frames(random, 1000), resets.to_vec()].concat());
    let mined = mine(&flood, &baseline, &Options::default()).patterns;
    assert_eq!(mined[0].vector(), "syn-ack-reflection");
    assert!(mined.iter().all(|pattern| sample(&resets).iter().all(|reset| !pattern.matches(reset))));
}

#[test]
fn an_empty_attack_sample_has_no_pattern_and_no_remainder() {
    let analysis = mine(&[], &[], &Options { excess_share: Some(f64::NAN), ..Options::default() });
    assert_eq!((analysis.patterns, analysis.covered, analysis.remainder), (vec![], 0.0, None));
}
