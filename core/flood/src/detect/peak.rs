//! Finds the highest rate of a flood. Single readings overshoot when samples arrive in bursts, so it takes the median of five.

use super::rate::Rate;

const READINGS: usize = 5;
/// Readings are steady if the lowest exceeds this share of the highest.
const STEADY_SHARE: f64 = 0.5;
/// Steady readings replace the estimate if they exceed this share of it.
const MIN_STEADY_SHARE_OF_ESTIMATE: f64 = 0.05;
/// The measured peak replaces the estimate if it exceeds this share of it.
const MIN_PEAK_SHARE_OF_ESTIMATE: f64 = 0.5;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Peak {
    recent: [Rate; READINGS],
    highest: Rate,
    /// The estimate at detection, which stands for a flood that is too short for three readings.
    estimate: Rate,
}

impl Peak {
    pub fn estimated(estimate: Rate) -> Peak {
        Peak { estimate, ..Peak::default() }
    }

    pub fn add(&mut self, reading: Rate) {
        self.recent.rotate_right(1);
        self.recent[0] = reading;
        let mut sorted = self.recent;
        sorted.sort_by(|a, b| a.packets_per_second.total_cmp(&b.packets_per_second));
        let [lowest, _, median, _, highest] = sorted;
        self.raise(median);

        let steady_floor =
            self.estimate.scaled(MIN_STEADY_SHARE_OF_ESTIMATE).max(highest.scaled(STEADY_SHARE));
        let are_readings_steady = lowest.exceeds(steady_floor);
        if are_readings_steady {
            self.estimate = Rate::default();
        }
    }

    /// Takes a peak that was measured elsewhere.
    pub fn raise(&mut self, peak: Rate) {
        self.highest = self.highest.max(peak);
    }

    /// Returns the measured peak, or the estimate while the measurement is far below it.
    pub fn rate(&self) -> Rate {
        if self.highest.exceeds(self.estimate.scaled(MIN_PEAK_SHARE_OF_ESTIMATE)) {
            self.highest
        } else {
            self.estimate
        }
    }
}
