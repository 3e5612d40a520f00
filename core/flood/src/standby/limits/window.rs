//! Holds the last samples of one service's load, and tells whether they exceed a rate.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::detect::Rate;
use crate::mine::ranked;
use crate::standby::limit::source_of;
use crate::standby::node::NodeSample;
use crate::tuning::TUNING;

pub const WINDOW_MS: i64 = 1_500;
pub const WINDOW_SECONDS: f64 = WINDOW_MS as f64 / 1e3;
/// A window is overloaded if it holds this many seconds of a rate. A steady 125 % of the rate exceeds that. Two bursts of 90 %, a
/// second apart, do not.
const OVERLOAD_SECONDS: f64 = 1.85;
/// An overload is certain if the count is this many standard deviations of the sampling above the rate.
const DEVIATIONS: f64 = 2.0;
/// An overload is steady if each of the last slices of this length exceeds the rate.
const STEADY_SLICES: usize = 3;
const SLICE_MS: i64 = 250;
/// A source is new if it has had no sample for this long. The data plane remembers a single packet for about as long.
const NEW_AFTER_MS: i64 = 6_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Overload {
    None,
    /// The samples are too sparse to rule out chance.
    Possible,
    Certain,
}

#[derive(Default)]
pub struct Window {
    arrivals: VecDeque<Arrival>,
    total: Count,
    last_seen: HashMap<IpNet, i64>,
}

struct Arrival {
    /// The start of the interval in which it was counted. The samples of a busy agent's long interval leave the window sooner.
    counted_at: i64,
    arrived: i64,
    source: IpAddr,
    source_port: Option<u16>,
    is_of_new_source: bool,
    packets: u32,
    length: u32,
}

/// An estimate of a number of packets.
#[derive(Clone, Copy, Default)]
struct Count {
    packets: f64,
    variance: f64,
}

impl Window {
    pub fn add(&mut self, sample: &NodeSample, counted_at: i64, arrived: i64) {
        let source = sample.packet.source();
        let seen_at = self.last_seen.insert(source_of(source), counted_at);
        self.total.add(sample.rate);
        self.arrivals.push_back(Arrival {
            counted_at,
            arrived,
            source,
            source_port: sample.packet.source_port(),
            is_of_new_source: seen_at.is_none_or(|seen_at| counted_at - seen_at > NEW_AFTER_MS),
            packets: sample.rate,
            length: sample.captured.length,
        });
    }

    /// Returns the packets and bits that have left the window.
    pub fn expire(&mut self, now: i64) -> Rate {
        let mut volume = Rate::default();
        while let Some(old) = self.arrivals.pop_front_if(|arrival| now - arrival.counted_at > WINDOW_MS) {
            self.total.remove(old.packets);
            volume = volume.plus(Rate::of(old.packets.into(), old.length));
        }
        volume
    }

    pub fn forget_old_sources(&mut self, now: i64) {
        self.last_seen.retain(|_, seen_at| now - *seen_at <= NEW_AFTER_MS);
        self.last_seen.shrink_to_fit();
        self.arrivals.shrink_to_fit();
    }

    pub fn packets_per_second(&self) -> f64 {
        self.total.packets / WINDOW_SECONDS
    }

    pub fn rate(&self) -> Rate {
        let volumes = self.arrivals.iter().map(|arrival| Rate::of(arrival.packets.into(), arrival.length));
        volumes.fold(Rate::default(), Rate::plus).scaled(1.0 / WINDOW_SECONDS)
    }

    /// Returns the arrival of the oldest sample.
    pub fn began(&self) -> Option<i64> {
        self.arrivals.iter().map(|arrival| arrival.arrived).min()
    }

    pub fn overload(&self, per_second: f64) -> Overload {
        self.total.overload(per_second)
    }

    /// Whether the load has exceeded this rate without a pause. Separate bursts leave a token bucket time to refill.
    pub fn is_steadily_above(&self, per_second: f64, now: i64) -> bool {
        let mut packets = [0.0; STEADY_SLICES];
        for arrival in &self.arrivals {
            // Slice 0 is the newest.
            let slice = (now - arrival.counted_at - 1).max(0) / SLICE_MS;
            if let Some(packets) = packets.get_mut(slice as usize) {
                *packets += f64::from(arrival.packets);
            }
        }
        packets.iter().all(|packets| *packets > per_second * SLICE_MS as f64 / 1e3)
    }

    pub fn overload_by_one_source(&self, per_second: f64) -> Overload {
        if self.overload(per_second) == Overload::None {
            return Overload::None;
        }
        let mut counts = HashMap::<IpNet, Count>::new();
        for arrival in &self.arrivals {
            counts.entry(source_of(arrival.source)).or_default().add(arrival.packets);
        }
        counts.values().map(|count| count.overload(per_second)).max().unwrap_or(Overload::None)
    }

    /// Returns the packets per second that came from new sources.
    pub fn rate_of_new_sources(&self) -> f64 {
        let new = self.arrivals.iter().filter(|arrival| arrival.is_of_new_source);
        new.map(|arrival| f64::from(arrival.packets)).sum::<f64>() / WINDOW_SECONDS
    }

    /// Whether one source and port have nearly all samples.
    pub fn is_mostly_one_flow(&self) -> bool {
        let flows = ranked(self.arrivals.iter().map(|arrival| (arrival.source, arrival.source_port)));
        let largest = flows.first().map_or(0, |(_, samples)| *samples);
        largest as f64 >= TUNING.dominant_share * self.arrivals.len() as f64
    }

    /// Yields the source of each sample, and the packets per second for which it stands.
    pub fn sources(&self) -> impl Iterator<Item = (IpAddr, f64)> {
        self.arrivals.iter().map(|arrival| (arrival.source, f64::from(arrival.packets) / WINDOW_SECONDS))
    }
}

impl Count {
    /// Takes a sample that stands for this many packets.
    fn add(&mut self, packets: u32) {
        self.packets += f64::from(packets);
        self.variance += variance_of(packets);
    }

    fn remove(&mut self, packets: u32) {
        self.packets -= f64::from(packets);
        self.variance = (self.variance - variance_of(packets)).max(0.0);
    }

    fn overload(self, per_second: f64) -> Overload {
        if self.packets <= OVERLOAD_SECONDS * per_second {
            Overload::None
        } else if self.packets - DEVIATIONS * self.variance.sqrt() <= WINDOW_SECONDS * per_second {
            Overload::Possible
        } else {
            Overload::Certain
        }
    }
}

/// Returns the variance that a sample for this many packets adds. It is 0 on a node that samples every packet.
fn variance_of(packets: u32) -> f64 {
    f64::from(packets) * f64::from(packets.saturating_sub(1))
}
