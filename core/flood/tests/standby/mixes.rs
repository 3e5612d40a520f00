//! Tests seeded random mixes of floods, clients, restarts and mined rules.
//!
//! Adding a flood or a mined rule never lets more of another flood through, and never locks out a client that retries.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use sluice_flood::mine::Reaction::{Accepted, Rejected};
use sluice_flood::standby::{Guard, Treatment};
use sluice_frames::{icmp, tcp, udp_of};

use super::world::*;

const DURATION_MS: i64 = 9_000;
/// The clients are alone for this long at first, and after each restart.
const QUIET_MS: i64 = 1_000;
/// A rule is narrowed to the port that has most samples. A weaker flood of the same kind then needs an excess of its own, which takes
/// up to this long each time the rules are armed.
const SECOND_EXCESS_MS: i64 = 400;

const CLIENTS: [(&str, Stream); 3] = [
    ("visitors", Stream { per_second: 1_000, reaction: (Accepted, 50), retries: true, ..SYNS }),
    ("players", Stream { retries: true, ..PLAYERS }),
    (
        "players behind two gateways",
        Stream {
            sources: 2,
            header: |number| udp_of(number as u16 | 0x8000, 7777, 100),
            retries: true,
            ..PLAYERS
        },
    ),
];

const FLOODS: [(&str, Stream); 12] = [
    ("SYNs", SYNS),
    ("SYNs from another tool", SYNS),
    ("SYNs at another port", Stream { header: |number| tcp(number as u16 | 0x8000, 80, 0x02), ..SYNS }),
    ("SYNs at a pod", Stream { to: POD, ..SYNS }),
    ("ACKs", ACKS),
    ("NTP replies", NTP_REPLIES),
    ("memcached replies", Stream { header: |_| udp_of(11_211, 40_000, 1_000), ..DATAGRAMS }),
    ("junk", DATAGRAMS),
    ("longer junk", Stream { header: |number| udp_of(number as u16 | 0x8000, 7777, 300), ..DATAGRAMS }),
    (
        "UDP at a closed port",
        Stream { header: |_| udp_of(50_000, 9, 100), reaction: (Rejected, 0), ..DATAGRAMS },
    ),
    (
        "UDP at random ports",
        Stream { header: |number| udp_of(50_000, (number * 7 % 20_000) as u16 + 10_000, 100), ..DATAGRAMS },
    ),
    ("pings", Stream { protocol: 1, header: |_| icmp(8, 0), ..DATAGRAMS }),
];

#[derive(Clone)]
struct Flood {
    name: &'static str,
    stream: Stream,
    time: Range<i64>,
    /// While a mined rule drops it.
    mined: Range<i64>,
}

#[derive(Clone)]
struct Mix {
    floods: Vec<Flood>,
    restart_at: Option<i64>,
    has_leader: bool,
}

fn random_time(random: &mut StdRng, range: Range<i64>) -> i64 {
    random.random_range(range.start / INTERVAL..range.end / INTERVAL) * INTERVAL
}

impl Flood {
    fn random(random: &mut StdRng, (name, stream): (&'static str, Stream)) -> Flood {
        let per_second = THRESHOLD * [2, 3, 10, 30][random.random_range(0..4)];
        let start = random_time(random, QUIET_MS..4_000);
        let time = start..start + random_time(random, 2_000..8_000);
        Flood { name, stream: Stream { per_second, ..stream }, time, mined: 0..0 }
    }

    fn with_mined_rule(&self, random: &mut StdRng) -> Flood {
        let start = self.time.start + random_time(random, 300..2_000);
        Flood { mined: start..start + random_time(random, 1_000..10_000), ..self.clone() }
    }

    fn stream_at(&self, now: i64) -> Stream {
        let treatment =
            if self.mined.contains(&now) { Treatment::DroppedByMitigation } else { Treatment::Passed };
        Stream { treatment, ..self.stream }
    }
}

impl Mix {
    /// Returns a mix, and the same mix with one more flood or one more mined rule.
    fn random_pair(seed: u64) -> [Mix; 2] {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut kinds = FLOODS;
        kinds.shuffle(random);
        let mut floods = Vec::new();
        for kind in &kinds[..random.random_range(2..5)] {
            let flood = Flood::random(random, *kind);
            let is_mined = !floods.is_empty() && random.random_bool(0.3);
            floods.push(if is_mined { flood.with_mined_rule(random) } else { flood });
        }
        let restart_at = random.random_bool(0.4).then(|| random_time(random, 2_000..6_000));
        let smaller = Mix { floods, restart_at, has_leader: random.random() };
        let mut larger = smaller.clone();
        if random.random() {
            larger.floods.push(Flood::random(random, kinds[FLOODS.len() - 1]));
        } else {
            larger.floods[0] = larger.floods[0].with_mined_rule(random);
        }
        [smaller, larger]
    }

    /// Returns the milliseconds for which each flood passed. Panics if a client is locked out.
    fn play(&self, seed: u64) -> Vec<i64> {
        let mut world = World::new();
        world.facts.sockets.insert(7777);
        world.facts.has_leader = self.has_leader;
        let mut passed = vec![0; self.floods.len()];
        while world.now < DURATION_MS {
            let now = world.now;
            if self.restart_at == Some(now) {
                world.guard = Guard::default();
                world.guard.configure(&settings(), now);
            }
            if self.floods.iter().any(|flood| !flood.mined.is_empty() && flood.mined.start == now) {
                world.guard.note_new_mitigation(now);
            }
            let running =
                Vec::from_iter((0..self.floods.len()).filter(|at| self.floods[*at].time.contains(&now)));
            let floods = running.iter().map(|at| self.floods[*at].stream_at(now));
            let streams = Vec::from_iter(floods.chain(CLIENTS.map(|(_, stream)| stream)));
            world.treatments.clear();
            world.run(&streams, INTERVAL);
            for (at, treatments) in running.iter().zip(world.treatments.chunks(SAMPLES as usize)) {
                passed[*at] +=
                    treatments.iter().filter(|treatment| **treatment == Treatment::Passed).count() as i64;
            }
            for (name, client) in CLIENTS {
                assert!(!world.locks_out(&client), "seed {seed}: {name} at {now} ms: {:?}", world.armed());
            }
        }
        passed.into_iter().map(|samples| samples * INTERVAL / i64::from(SAMPLES)).collect()
    }

    fn describe(&self) -> String {
        let floods = self.floods.iter().map(|Flood { name, stream, time, mined }| {
            format!("\n  {name}: {} per second during {time:?}, mined during {mined:?}", stream.per_second)
        });
        format!("restart at {:?}, leader: {}{}", self.restart_at, self.has_leader, String::from_iter(floods))
    }
}

fn check(seeds: Range<u64>) {
    let mut violations = Vec::new();
    let mut stopped = 0;
    for seed in seeds.clone() {
        let [smaller, larger] = Mix::random_pair(seed);
        let allowance = SECOND_EXCESS_MS * (1 + i64::from(smaller.restart_at.is_some()));
        let passed = smaller.play(seed).into_iter().zip(larger.play(seed));
        for (at, (before, after)) in passed.enumerate() {
            let flood = &smaller.floods[at];
            let has_added_rule = flood.mined != larger.floods[at].mined;
            if !has_added_rule && after > before + allowance {
                let name = flood.name;
                let mix = larger.describe();
                violations.push(format!("seed {seed}: {name} passed for {after} ms, not {before}: {mix}"));
            }
            stopped += usize::from(after < 1_000);
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    assert!(stopped > 2 * seeds.count(), "only {stopped} floods were stopped within a second");
}

#[test]
fn adding_a_flood_or_a_mined_rule_helps_no_other_flood_and_locks_out_no_client() {
    check(0..20);
}

mod slow {
    #[test]
    fn many_more_mixes_help_no_flood_and_lock_out_no_client() {
        super::check(20..400);
    }
}
