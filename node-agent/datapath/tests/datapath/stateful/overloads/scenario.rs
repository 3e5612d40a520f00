//! Draws an overload from a seed.

use std::net::IpAddr;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use sluice_plan::protocol::{TCP, UDP};

#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub seed: u64,
    /// A UDP service has players, calls and downloads. A TCP service has pages and lasting sessions.
    pub protocol: u8,
    /// In requests per second. A quarter of it is the capacity for new flows.
    pub capacity: u32,
    /// The part of the capacity that the real clients use.
    pub usual_share: f64,
    pub attack: Attack,
    /// The seconds after the attack's start between which the clients are scored.
    pub measured: (u64, u64),
}

#[derive(Clone, Copy, Debug)]
pub struct Attack {
    /// Forged flows at a UDP service. At a TCP service they are bots, which ask as fast as it answers.
    pub senders: u32,
    /// The datagrams of all forged flows.
    pub per_second: u32,
    pub networks: Networks,
}

#[derive(Clone, Copy, Debug)]
pub enum Networks {
    Few,
    Many,
}

/// The kinds of real client. Each has a score from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Client {
    /// The score of these five is the share of their packets that the server gets in time.
    Player,
    /// Joins during the attack.
    LatePlayer,
    /// Talks half of the time, and gets an answer every five seconds.
    Call,
    Download,
    Session,
    /// The share of new visitors whose 42 assets load within ten seconds.
    Page,
    /// The same within twice the usual time.
    QuickPage,
}

impl Scenario {
    pub fn generate(seed: u64) -> Scenario {
        let mut random = StdRng::seed_from_u64(seed);
        let capacity = *[300, 400, 1_000].choose(&mut random).unwrap();
        let attack = Attack {
            senders: *[10, 30, 200, 600, 2_000, 5_000].choose(&mut random).unwrap(),
            per_second: (f64::from(capacity) * [1.0, 2.0, 4.0].choose(&mut random).unwrap()) as u32,
            networks: *[Networks::Few, Networks::Many].choose(&mut random).unwrap(),
        };
        Scenario {
            seed,
            protocol: if seed.is_multiple_of(2) { UDP } else { TCP },
            capacity,
            usual_share: random.random_range(0.2..0.6),
            attack,
            measured: (0, 30),
        }
    }
}

impl Attack {
    pub fn source(&self, sender: u32) -> IpAddr {
        let address = match self.networks {
            Networks::Few => (sender % 32) << 8 | (sender / 32 + 1),
            Networks::Many => sender << 8 | 1,
        };
        std::net::Ipv4Addr::from(0x6440_0000 + address).into()
    }
}
