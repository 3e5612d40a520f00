//! The newest samples, from which the attack sample of a target is drawn.

use std::collections::VecDeque;
use std::net::IpAddr;

use rand::Rng;
use rand::rngs::SmallRng;

use crate::suspect::CapturedPacket;

const CAPACITY: usize = 131_072;
const MAX_AGE_MS: i64 = 5_000;
/// Longer headers from switches are cut.
const HEADER_BYTES: usize = 128;
/// The size of an attack sample, and the number of candidates that it is drawn from.
const FOR_MINING: usize = 2_000;
const CANDIDATES: usize = 8 * FOR_MINING;

#[derive(Default)]
pub(crate) struct Recent(VecDeque<RecentSample>);

pub(crate) struct RecentSample {
    pub at: i64,
    pub destination: IpAddr,
    pub protocol: u8,
    rate: u32,
    length: u32,
    captured: u8,
    bytes: [u8; HEADER_BYTES],
}

impl RecentSample {
    pub fn new(
        at: i64,
        destination: IpAddr,
        protocol: u8,
        rate: u32,
        length: u32,
        header: &[u8],
    ) -> RecentSample {
        let (captured, mut bytes) = (header.len().min(HEADER_BYTES), [0; HEADER_BYTES]);
        bytes[..captured].copy_from_slice(&header[..captured]);
        RecentSample { at, destination, protocol, rate, length, captured: captured as u8, bytes }
    }

    fn to_captured(&self) -> CapturedPacket {
        CapturedPacket { length: self.length, bytes: self.bytes[..usize::from(self.captured)].to_vec() }
    }
}

impl Recent {
    pub fn push(&mut self, sample: RecentSample) {
        if self.0.len() == CAPACITY {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    pub fn expire(&mut self, now: i64) {
        while self.0.pop_front_if(|sample| now - sample.at > MAX_AGE_MS).is_some() {}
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
    ) -> Vec<CapturedPacket> {
        let newest = self.0.iter().rev().take_while(|sample| sample.at >= start);
        let candidates: Vec<&RecentSample> =
            newest.filter(|sample| is_wanted(sample)).take(CANDIDATES).collect();
        let typical = typical_rate(candidates.iter().map(|sample| sample.rate).collect());
        let kept = candidates.into_iter().filter(|sample| random.random_range(0..typical) < sample.rate);
        kept.take(FOR_MINING).map(RecentSample::to_captured).collect()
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
