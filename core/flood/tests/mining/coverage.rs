//! Patterns keep matching a flood after the sample was taken, and spare the clients.

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand::rngs::StdRng;
use sluice_admit::export_mined_match;
use sluice_flood::mine::{Analysis, Options, Packet, Pattern, mine};

use super::clients::{Clients, FEW, MANY};
use super::floods::{FLOODS, Flood};
use super::frames::sample;

const SEEDS: u64 = 3;

struct Case<'f> {
    floods: &'f [&'f Flood],
    clients: Clients,
    /// The samples of each flood, the ordinary samples beside them, and the baseline samples.
    sizes: (usize, usize, usize),
    options: Options,
}

impl Case<'_> {
    fn mine(&self, random: &mut StdRng) -> Analysis {
        let mut attack = self.clients.frames(random, self.sizes.1);
        for flood in self.floods {
            attack.extend(flood.frames(random, self.sizes.0, self.clients.is_ipv6));
        }
        mine(&sample(&attack), &sample(&self.clients.frames(random, self.sizes.2)), &self.options)
    }

    /// Returns a description of each flood that is not mitigated well.
    fn failures(&self, seed: u64) -> Vec<String> {
        let random = &mut StdRng::seed_from_u64(seed);
        let analysis = self.mine(random);
        let dropped = |packets: Vec<Packet>| {
            packets
                .iter()
                .filter(|packet| analysis.patterns.iter().any(|pattern| pattern.matches(packet)))
                .count()
        };
        let lost = dropped(sample(&self.clients.frames(random, 1000)));
        let check = |flood: &&Flood| {
            let recall = dropped(sample(&flood.frames(random, 1000, self.clients.is_ipv6)));
            let is_named = analysis.patterns.iter().any(|pattern| pattern.vector().starts_with(flood.vector));
            let descriptions: Vec<_> =
                analysis.patterns.iter().map(|pattern| (pattern.vector(), pattern.tcpdump())).collect();
            (recall < 950 || lost > 0 || !is_named).then(|| {
                format!(
                    "{}, seed {seed}, {:?}, {} hosts: {recall} dropped, {lost} lost, {descriptions:?}, {:?}",
                    flood.name, self.sizes, self.clients.hosts, analysis.remainder
                )
            })
        };
        self.floods.iter().filter_map(check).collect()
    }
}

fn unmitigated(floods: &[&Flood], clients: Clients, sizes: (usize, usize, usize)) -> Vec<String> {
    let case = |seed: u64| {
        let clients = Clients { is_ipv6: seed % 2 == 1, ..clients };
        Case { floods, clients, sizes, options: Options::default() }.failures(seed)
    };
    (0..SEEDS).flat_map(case).collect()
}

fn assert_none(failures: Vec<String>) {
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn known_floods_are_mitigated_with_a_thin_or_empty_baseline() {
    let known = FLOODS.iter().filter(|flood| !flood.needs_baseline);
    let of_flood = |flood| [0, 200].map(|baseline| unmitigated(&[flood], FEW, (270, 30, baseline))).concat();
    assert_none(known.flat_map(of_flood).collect());
}

#[test]
fn three_floods_at_once_are_all_mitigated() {
    let mixes = [
        ["NTP", "bare SYN", "GRE"],
        ["DNS with fragments", "ACK", "random UDP to echo"],
        ["SSDP", "memcached", "NTP"],
        ["ACK", "bare SYN", "UDP of one size to echo"],
        ["UDP to an unused port", "random UDP to echo", "echo requests"],
    ];
    let of_mix = |names: [&str; 3]| {
        [(80, 30, 1000), (500, 500, 4000)]
            .map(|sizes| unmitigated(&names.map(Flood::named), FEW, sizes))
            .concat()
    };
    assert_none(mixes.into_iter().flat_map(of_mix).collect());
}

#[test]
fn the_limits_on_patterns_and_payload_entries_hold() {
    let floods = &["short NTP", "SYN with an odd window", "ACK", "SSDP"].map(Flood::named);
    let analysis = |options| {
        Case { floods, clients: FEW, sizes: (200, 100, 1000), options }.mine(&mut StdRng::seed_from_u64(0))
    };
    for limit in 0..3 {
        let mut entries = BTreeSet::new();
        for pattern in analysis(Options { max_payload_entries: Some(limit), ..Options::default() }).patterns {
            let exported = export_mined_match(&pattern.to_match());
            entries.extend(exported.payload.iter().map(|entry| format!("{entry:?}")));
            entries.extend(exported.tcp_window.map(|window| format!("window {window}")));
            entries.extend(exported.ip_id.map(|id| format!("id {id}")));
        }
        assert_eq!(entries.len(), limit);
        let few = analysis(Options { max_patterns: Some(limit), ..Options::default() });
        assert_eq!(few.patterns.len(), limit);
        assert!(few.remainder.unwrap().contains("limit on the number of patterns"));
    }
}

#[test]
fn results_are_repeatable_and_survive_serialization() {
    let floods = &["DNS with fragments", "ACK"].map(Flood::named);
    let case = Case { floods, clients: FEW, sizes: (450, 100, 1000), options: Options::default() };
    let analysis = case.mine(&mut StdRng::seed_from_u64(0));
    assert_eq!(analysis, case.mine(&mut StdRng::seed_from_u64(0)));
    assert_eq!((analysis.covered, analysis.remainder), (0.9, None));
    for pattern in analysis.patterns {
        let copy: Pattern = serde_json::from_str(&serde_json::to_string(&pattern).unwrap()).unwrap();
        assert_eq!(copy, pattern);
        let evidence = pattern.evidence();
        assert_eq!(
            (evidence.baseline_matches, evidence.baseline_samples, evidence.benign_bound),
            (0, 1000, 0.003)
        );
    }
}

#[test]
#[ignore = "measures time, which depends on the machine"]
fn mining_a_live_sample_takes_less_than_100_ms() {
    let random = &mut StdRng::seed_from_u64(0);
    let baseline = sample(&MANY.frames(random, 8000));
    let mut slowest = std::time::Duration::ZERO;
    for floods in FLOODS.chunks(1).chain(FLOODS.windows(3)).chain([&FLOODS[..0], FLOODS]) {
        let mut frames: Vec<_> =
            floods.iter().flat_map(|flood| flood.frames(random, 1500 / floods.len(), false)).collect();
        frames.extend(MANY.frames(random, 2000 - frames.len()));
        let (attack, start) = (sample(&frames), std::time::Instant::now());
        mine(&attack, &baseline, &Options::default());
        slowest = slowest.max(start.elapsed());
    }
    println!("slowest: {slowest:?}");
    assert!(slowest.as_millis() < 100);
}

mod slow {
    use super::*;

    #[test]
    fn every_flood_is_mitigated_with_a_full_baseline() {
        let cases = [(FEW, (180, 20, 1000)), (FEW, (1000, 1000, 4000)), (MANY, (400, 200, 4000))];
        let of_flood =
            |flood| cases.into_iter().flat_map(move |(clients, sizes)| unmitigated(&[flood], clients, sizes));
        assert_none(FLOODS.iter().flat_map(of_flood).collect());
    }
}
