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
const MAX_ATTACK_SAMPLES: usize = 2_000;
/// An attack sample is drawn from at most this many of the newest samples.
const MAX_CANDIDATES: usize = 8 * MAX_ATTACK_SAMPLES;

pub(crate) struct Recent {
    samples: VecDeque<RecentSample>,
    capacity: usize,
}

pub(crate) struct RecentSample {
    pub arrived: i64,
    pub destination: IpAddr,
    pub class: Class,
    witness: Witness,
    is_early: bool,
    fate: Fate,
    pub reaction: Reaction,
    no_such_name: Option<bool>,
    rate: u32,
    length: u32,
    captured_length: u8,
    bytes: [u8; HEADER_BYTES],
}

impl RecentSample {
    /// `is_early` says that the sender is still warming up.
    pub fn new(
        arrived: i64,
        sample: &Sample,
        packet: &Packet,
        witness: Witness,
        is_early: bool,
    ) -> RecentSample {
        let captured_length = sample.header.len().min(HEADER_BYTES);
        let mut bytes = [0; HEADER_BYTES];
        bytes[..captured_length].copy_from_slice(&sample.header[..captured_length]);
        RecentSample {
            arrived,
            destination: packet.destination(),
            class: Class::of(packet),
            witness,
            is_early,
            fate: sample.fate,
            reaction: packet.reaction(),
            no_such_name: sample.no_such_name,
            rate: sample.rate,
            length: sample.length,
            captured_length: captured_length as u8,
            bytes,
        }
    }

    fn to_attack_sample(&self) -> Option<AttackSample> {
        let bytes = self.bytes[..usize::from(self.captured_length)].to_vec();
        let packet = Packet::parse(&bytes, self.length)?;
        Some(AttackSample {
            packet: packet.with_reaction(self.reaction).with_dns_answer(self.no_such_name),
            captured: CapturedPacket { length: self.length, bytes },
            witness: self.witness.clone(),
            is_early: self.is_early,
            is_defended: self.fate == Fate::Defended,
        })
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
        while self.samples.front().is_some_and(|sample| now - sample.arrived > MAX_AGE_MS) {
            self.samples.pop_front();
        }
    }

    /// Returns the newest samples since `start` that satisfy `is_chosen`.
    ///
    /// Nodes sample at different rates, and a quiet node samples everything. Samples with a lower rate than the bulk of the
    /// traffic are therefore thinned, so that shares in the result are shares of packets.
    pub fn draw(
        &self,
        start: i64,
        random: &mut SmallRng,
        is_chosen: impl Fn(&RecentSample) -> bool,
    ) -> Vec<AttackSample> {
        let newest = self.samples.iter().rev().take_while(|sample| sample.arrived >= start);
        let candidates: Vec<&RecentSample> =
            newest.filter(|sample| is_chosen(sample)).take(MAX_CANDIDATES).collect();
        let typical = typical_rate(candidates.iter().map(|sample| sample.rate).collect());
        let kept = candidates.into_iter().filter(|sample| random.random_range(0..typical) < sample.rate);
        kept.take(MAX_ATTACK_SAMPLES).filter_map(RecentSample::to_attack_sample).collect()
    }
}

/// Returns the sampling rate of the median packet. Each sample stands for as many packets as its rate.
fn typical_rate(mut rates: Vec<u32>) -> u32 {
    rates.sort_unstable();
    let total_packets: u64 = rates.iter().copied().map(u64::from).sum();
    let mut packets = 0;
    for rate in rates {
        packets += u64::from(rate);
        if packets > total_packets / 2 {
            return rate.max(1);
        }
    }
    1
}
