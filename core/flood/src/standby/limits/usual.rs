//! Learns the usual rate of one service's load, and derives the rate at which a node takes notice.

use sluice_plan::{Standby, StandbyDefence};

use super::window::WINDOW_MS;
use crate::detect::Rate;
use crate::standby::limit::Estimate;
use crate::tuning::TUNING;

/// No limit is proposed below this rate, however low the threshold is.
const MIN_LIMIT_PER_SECOND: f64 = 50.0;
/// The usual rate counts once it covers this much quiet time.
const MIN_HISTORY_MS: i64 = 1_000;
/// The traffic that a guard finds within this time of its start was there before, at any rate.
const FOUND_AT_START_MS: i64 = 1_000;
/// Until this time, only traffic above the threshold is noticed at a service that the guard sees for the first time.
const FOUND_EARLY_MS: i64 = 30_000;

pub struct Usual {
    rate: Rate,
    /// The quiet time that the rate covers.
    history_ms: i64,
    /// The age of the guard when the service first had a sample.
    found_at_age_ms: i64,
}

impl Usual {
    pub fn new(guard_age_ms: i64) -> Usual {
        Usual { rate: Rate::default(), history_ms: 0, found_at_age_ms: guard_age_ms }
    }

    /// Returns the same history for a load that has had no traffic in it.
    #[must_use]
    pub fn without_traffic(&self) -> Usual {
        Usual { rate: Rate::default(), ..*self }
    }

    /// Takes the packets and bits of an interval. A young service follows them at once, and one with a doubt only slowly.
    pub fn learn(&mut self, volume: Rate, is_doubtful: bool, elapsed_ms: i64) {
        let elapsed_ms = elapsed_ms.max(1);
        let memory_ms = if is_doubtful {
            TUNING.baseline_in_doubt_ms
        } else {
            self.history_ms += elapsed_ms;
            self.history_ms.min(TUNING.baseline_ms)
        };
        let weight = (elapsed_ms as f64 / memory_ms as f64).min(1.0);
        self.rate.approach(volume.scaled(1e3 / elapsed_ms as f64), weight);
    }

    pub fn unusual_rate(&self) -> f64 {
        TUNING.baseline_factor * self.rate.packets_per_second
    }

    /// Returns the packets per second above which the node takes notice of a service without a capacity.
    pub fn notice_rate(&self, settings: &Standby) -> f64 {
        let has_history = self.history_ms >= MIN_HISTORY_MS;
        if !has_history && self.found_at_age_ms < FOUND_AT_START_MS {
            return f64::INFINITY;
        }
        let is_learning = !has_history && self.found_at_age_ms < FOUND_EARLY_MS;
        if is_learning || !settings.uses(StandbyDefence::HeavySources) {
            return self.limit(settings).max(settings.packets_per_second as f64);
        }
        self.limit(settings)
    }

    pub fn estimate(&self, settings: &Standby) -> Estimate {
        Estimate {
            usual: self.rate,
            per_second: rounded_up(self.limit(settings)),
            is_established: self.history_ms + WINDOW_MS >= TUNING.known_after_ms,
        }
    }

    /// Returns the packets per second that the node would propose as a limit.
    fn limit(&self, settings: &Standby) -> f64 {
        let min_limit = TUNING.min_limit_share * settings.packets_per_second as f64;
        self.unusual_rate().max(min_limit).max(MIN_LIMIT_PER_SECOND)
    }
}

/// Rounds up to two significant digits.
fn rounded_up(rate: f64) -> u32 {
    let rate = (rate.ceil() as u32).clamp(1, u32::MAX / 2);
    let step = 10u32.pow(rate.ilog10().saturating_sub(1));
    rate.next_multiple_of(step)
}
