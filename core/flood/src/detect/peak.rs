//! Finds the highest rate of a flood. Single readings overshoot when samples arrive in bursts, so it takes the median of five.

use super::rate::Rate;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Peak {
    recent: [Rate; 5],
    highest: Rate,
    /// The estimate at detection, which stands for a flood that is too short for three readings.
    first: Rate,
}

impl Peak {
    pub fn estimated(first: Rate) -> Peak {
        Peak { first, ..Peak::default() }
    }

    pub fn add(&mut self, reading: Rate) {
        self.recent.rotate_right(1);
        self.recent[0] = reading;
        let mut sorted = self.recent;
        sorted.sort_by(|a, b| a.packets_per_second.total_cmp(&b.packets_per_second));
        self.raise(sorted[2]);
        // Steady readings replace an estimate of any size.
        if sorted[0].exceeds(self.first.scaled(0.05).max(sorted[4].scaled(0.5))) {
            self.first = Rate::default();
        }
    }

    /// Takes a peak that was measured elsewhere.
    pub fn raise(&mut self, peak: Rate) {
        self.highest = self.highest.max(peak);
    }

    pub fn rate(&self) -> Rate {
        if self.highest.exceeds(self.first.scaled(0.5)) { self.highest } else { self.first }
    }
}
