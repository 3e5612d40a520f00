//! The current and the usual rate of one service.

use crate::detect::{Interval, Meter, Rate};
use crate::tuning::TUNING;

/// The services whose rates a guard follows. Ports that may not be services get half of the room.
pub(super) const MAX_SERVICES: usize = 1_024;

#[derive(Default)]
pub(super) struct ServiceRate {
    pub meter: Meter,
    pub usual: Rate,
}

impl ServiceRate {
    /// A starting agent learns at once, because the traffic that it finds may have been there all along. `age` is the time since then.
    pub fn tick(&mut self, is_doubtful: bool, age: i64, elapsed: i64) {
        self.meter.tick(Interval::of(elapsed));
        let memory = if is_doubtful { TUNING.baseline_in_doubt_ms } else { age.clamp(1, TUNING.baseline_ms) };
        self.usual.approach(self.meter.rate, (elapsed as f64 / memory as f64).min(1.0));
    }

    /// Returns the packets per second above which the rate is unusual.
    pub fn limit(&self, least: f64) -> f64 {
        (TUNING.baseline_factor * self.usual.packets_per_second).max(least)
    }
}
