//! The newest samples, from which the attack sample of a target is drawn.

use std::collections::VecDeque;
use std::net::IpAddr;

use rand::RngExt;
use rand::rngs::SmallRng;

use crate::detect::captured::CapturedPacket;
use crate::detect::sample::{Fate, Sample, Witness};
use crate::detect::suspect::AttackSample;
use crate::detect::targets::Class;
use crate::mine::{Packet, Reaction};

const MAX_AGE_MS: i64 = 5_000;
/// Longer headers from switches are cut.
const HEADER_BYTES: usize = 128;
/// The size of an attack sample, and the number of candidates that it is drawn from.
const FOR_MINING: usize = 2_000;
const CANDIDATES: usize = 8 * FOR_MINING;

pub(crate) struct Recent {
    samples: VecDeque<RecentSample>,
    capacity: usize,
}

pub(crate) struct RecentSample {
    pub at: i64,
    pub destination: IpAddr,
    pub class: Class,
    witness: Witness,
    is_early: bool,
    fate: Fate,
    pub reaction: Reaction,
    no_such_name: Option<bool>,
    rate: u32,
    length: u32,
    captured: u8,
    bytes: [u8; HEADER_BYTES],
}

impl RecentSample {
    /// `is_early` says that the sender is still warming up.
    pub fn new(at: i64, sample: &Sample, packet: &Packet, witness: Witness, is_early: bool) -> RecentSample {
        let (Sample { header, length, rate, .. }, reaction) = (*sample, packet.reaction());
        let (captured, mut bytes) = (header.len().min(HEADER_BYTES), [0; HEADER_BYTES]);
        bytes[..captured].copy_from_slice(&header[..captured]);
        let (destination, class, captured) = (packet.destination(), Class::of(packet), captured as u8);
        RecentSample {
            at,
            destination,
            class,
            witness,
            is_early,
            fate: sample.fate,
            reaction,
            no_such_name: sample.no_such_name,
            rate,
            length,
            captured,
            bytes,
        }
    }

    fn to_attack_sample(&self) -> Option<AttackSample> {
        let captured =
            CapturedPacket { length: self.length, bytes: self.bytes[..usize::from(self.captured)].to_vec() };
        let packet = Packet::parse(&captured.bytes, captured.length)?
            .with_reaction(self.reaction)
            .with_dns_answer(self.no_such_name);
        let (witness, is_defended) = (self.witness.clone(), self.fate == Fate::Defended);
        Some(AttackSample { packet, captured, witness, is_early: self.is_early, is_defended })
    }
}

impl Recent {
    pub fn new(capacity: usize) -> Recent {
        Recent { samples: VecDeque::new(), capacity }
    }

    pub fn push(&mut self, sample: RecentSample) {
        if self.samples.len() == self.capacity {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    pub fn expire(&mut self, now: i64) {
        while self.samples.pop_front_if(|sample| now - sample.at > MAX_AGE_MS).is_some() {}
    }

    /// Returns the newest wanted samples since `start`.
    ///
    /// Nodes sample at different rates, and a quiet node samples everything. Samples with a lower rate than the bulk of the
    /// traffic are therefore thinned, so that shares in the result are shares of packets.
    pub fn draw(
        &self,
        start: i64,
        random: &mut SmallRng,
        is_wanted: impl Fn(&RecentSample) -> bool,
    ) -> Vec<AttackSample> {
        let newest = self.samples.iter().rev().take_while(|sample| sample.at >= start);
        let candidates: Vec<&RecentSample> =
            newest.filter(|sample| is_wanted(sample)).take(CANDIDATES).collect();
        let typical = typical_rate(candidates.iter().map(|sample| sample.rate).collect());
        let kept = candidates.into_iter().filter(|sample| random.random_range(0..typical) < sample.rate);
        kept.take(FOR_MINING).filter_map(RecentSample::to_attack_sample).collect()
    }
}

/// Returns the sampling rate of the median packet. Each sample stands for as many packets as its rate.
fn typical_rate(mut rates: Vec<u32>) -> u32 {
    rates.sort_unstable();
    let (half, mut sum) = (rates.iter().map(|rate| u64::from(*rate)).sum::<u64>() / 2, 0);
    let median = rates.into_iter().find(|rate| {
        sum += u64::from(*rate);
        sum > half
    });
    median.unwrap_or(1).max(1)
}
