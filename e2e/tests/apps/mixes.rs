//! Seeded random mixes of real floods, clients, restarts and the operator's own mined rules. `core/flood/tests/standby/mixes.rs`
//! simulates many more.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use sluice_e2e::protection::mitigations;

use super::floods::{acks, junk, ntp_replies, syns, syns_without_options};
use super::stage::{RATE, Stage};

type Frames = fn(u64, IpAddr) -> Vec<u8>;

const FLOODS: [(&str, Frames); 6] = [
    ("SYNs like Linux's", syns),
    ("SYNs without options", syns_without_options),
    ("ACKs", acks),
    ("NTP replies", ntp_replies),
    ("junk at a closed port", junk::<9>),
    ("junk at random ports", junk::<0>),
];
/// By then the nodes have armed their rules, and the operator has mined its own.
const SETTLING: Duration = Duration::from_secs(4);
/// The trickle is 4 % of the weakest flood.
const MIN_DROPPED: f64 = 0.9;

/// Starts the floods one after another. Checks them and the clients after each, and again after a restart of the agent.
/// Returns the vectors of the records.
fn check(floods: &[((&str, Frames), u64)], restarts: bool) -> Vec<String> {
    let mut stage = Stage::start(&super::WEB, "Auto").unwrap();
    for host in 0..3 {
        stage.ask("curl", host).unwrap();
    }
    let mut running = Vec::new();
    let mut hosts = 3..;
    for step in 0..floods.len() + usize::from(restarts) {
        match floods.get(step) {
            Some(&((name, frames), per_second)) => running.push((name, stage.flood(per_second, frames))),
            None => {
                stage.fleet.edges[0].agent = None;
                stage.fleet.start_agent(0).unwrap();
                sleep(SETTLING);
            }
        }
        sleep(SETTLING);
        let since = Instant::now();
        for host in hosts.by_ref().take(3) {
            stage
                .ask("curl", host)
                .unwrap_or_else(|log| panic!("step {step}: {log}{}", stage.fleet.log_tails()));
        }
        sleep(Duration::from_secs(2).saturating_sub(since.elapsed()));
        for (name, flooding) in &mut running {
            let dropped = flooding.share_dropped(since);
            println!("step {step}: {:.1} % of the {name} dropped", 100.0 * dropped);
            assert!(dropped >= MIN_DROPPED, "{name}: {}", stage.fleet.log_tails());
        }
    }
    let records = mitigations(&stage.fleet).unwrap();
    let mut seen = BTreeSet::new();
    for (_, status) in records.iter().filter(|(_, status)| !status.rules.is_empty()) {
        let matches = format!("{:?}", Vec::from_iter(status.rules.iter().map(|rule| &rule.matches)));
        println!("{} {}", status.vector, status.phase);
        assert!(
            status.ended_at.is_none() && seen.insert(matches),
            "{} has ended or has two records: {records:#?}",
            status.vector
        );
    }
    records.into_iter().map(|(_, status)| status.vector).collect()
}

fn check_random(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut kinds = FLOODS;
    kinds.shuffle(&mut random);
    let count = random.random_range(2..4);
    let floods = Vec::from_iter(kinds[..count].iter().map(|kind| (*kind, RATE * random.random_range(1..4))));
    check(&floods, random.random_bool(0.4));
}

mod slow {
    use super::*;

    #[test]
    fn a_pattern_for_most_of_a_syn_flood_leaves_the_challenge_on_for_the_rest() {
        let vectors = check(&[(FLOODS[1], 6 * RATE), (FLOODS[0], RATE)], false);
        assert_eq!(vectors, ["syn-challenge", "syn-flood"]);
    }

    #[test]
    fn random_mixes_1_to_5() {
        (1..=5).for_each(check_random);
    }

    #[test]
    fn random_mixes_6_to_10() {
        (6..=10).for_each(check_random);
    }
}
