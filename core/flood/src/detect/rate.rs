//! Traffic rates, estimated from samples.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Time constant of a measured rate. A flood at twice the threshold crosses it after about 200 ms.
pub(crate) const SMOOTHING_SECONDS: f64 = 0.3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rate {
    pub packets_per_second: f64,
    pub bits_per_second: f64,
}

impl Rate {
    #[must_use]
    pub fn scaled(self, factor: f64) -> Rate {
        Rate {
            packets_per_second: self.packets_per_second * factor,
            bits_per_second: self.bits_per_second * factor,
        }
    }

    /// Returns the higher value of each of the two rates.
    #[must_use]
    pub fn max(self, other: Rate) -> Rate {
        Rate {
            packets_per_second: self.packets_per_second.max(other.packets_per_second),
            bits_per_second: self.bits_per_second.max(other.bits_per_second),
        }
    }

    /// Returns the lower value of each of the two rates.
    #[must_use]
    pub(crate) fn min(self, other: Rate) -> Rate {
        Rate {
            packets_per_second: self.packets_per_second.min(other.packets_per_second),
            bits_per_second: self.bits_per_second.min(other.bits_per_second),
        }
    }

    #[must_use]
    pub(crate) fn plus(self, other: Rate) -> Rate {
        Rate {
            packets_per_second: self.packets_per_second + other.packets_per_second,
            bits_per_second: self.bits_per_second + other.bits_per_second,
        }
    }

    /// Returns the rate of this many frames of one length in a second.
    pub(crate) fn of(packets: f64, length: u32) -> Rate {
        Rate { packets_per_second: packets, bits_per_second: packets * f64::from(length) * 8.0 }
    }

    /// Whether either of the two rates is higher.
    pub fn exceeds(self, other: Rate) -> bool {
        self.packets_per_second > other.packets_per_second || self.bits_per_second > other.bits_per_second
    }

    /// Moves towards `other` by a weight between 0 and 1.
    pub(crate) fn approach(&mut self, other: Rate, weight: f64) {
        self.packets_per_second += (other.packets_per_second - self.packets_per_second) * weight;
        self.bits_per_second += (other.bits_per_second - self.bits_per_second) * weight;
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (bits, prefix) = match self.bits_per_second {
            bits if bits >= 1e9 => (bits / 1e9, 'G'),
            bits if bits >= 1e6 => (bits / 1e6, 'M'),
            bits => (bits / 1e3, 'k'),
        };
        write!(f, "{:.0} packets/s, {bits:.1} {prefix}bit/s", self.packets_per_second)
    }
}

/// A rate that follows its samples by exponential smoothing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Meter {
    pub rate: Rate,
    /// Packets and bits since the last tick.
    counted: Rate,
}

impl Meter {
    pub fn add(&mut self, packets: f64, length: u32) {
        self.counted = self.counted.plus(Rate::of(packets, length));
    }

    /// Returns the rate of the interval that is about to end, without smoothing.
    pub fn latest(&self, interval: Interval) -> Rate {
        self.counted.scaled(1.0 / interval.seconds)
    }

    pub fn tick(&mut self, interval: Interval) {
        self.rate.approach(self.latest(interval), interval.weight);
        self.counted = Rate::default();
    }
}

/// The time between two ticks.
#[derive(Clone, Copy)]
pub(crate) struct Interval {
    pub seconds: f64,
    /// The weight of the interval in a smoothed rate.
    weight: f64,
}

impl Interval {
    pub fn of(milliseconds: i64) -> Interval {
        let seconds = milliseconds.max(1) as f64 / 1000.0;
        Interval { seconds, weight: 1.0 - (-seconds / SMOOTHING_SECONDS).exp() }
    }
}
