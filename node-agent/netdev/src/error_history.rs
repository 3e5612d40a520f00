//! Distinguishes growing error counters from old ones.
//!
//! An agent resends its facts whenever they change, so the result must not follow the counters. It changes only when a counter
//! starts or stops growing. A counter stops growing after a quiet period. That period lengthens with each relapse, so sporadic
//! errors settle into one state.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::{ErrorTotals, Nic};

const FIRST_QUIET_PERIOD: Duration = Duration::from_mins(5);
const MAX_QUIET_PERIOD: Duration = Duration::from_hours(24);
const RELAPSE_FACTOR: u32 = 4;
const MAX_CARRIER_LOSSES: usize = 3;

/// The names of the reported counters.
/// `rx_dropped` is not among them: it also counts unknown protocols, and so grows on healthy, idle links.
const NAMES: [&str; 4] = ["rxCrc", "rxMissed", "rxErrors", "txErrors"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorCounter {
    pub name: &'static str,
    /// While the counter is growing, its value when the growth began.
    pub count: u64,
    /// The counter grew within this period. `None` if it is not growing.
    pub grew_within: Option<Duration>,
}

/// The previous readings of each interface, by index.
#[derive(Default)]
pub(crate) struct ErrorHistory(HashMap<u32, NicHistory>);

struct NicHistory {
    counters: [Trend; NAMES.len()],
    carrier_loss_count: u32,
    carrier_losses: Vec<i64>,
}

struct Trend {
    value: u64,
    reported: u64,
    /// `None` while the counter is not growing.
    last_growth: Option<Instant>,
    quiet_period: Duration,
}

impl ErrorHistory {
    /// Records a reading of all interfaces, and fills in their `errors` and `carrier_losses`.
    pub fn record(&mut self, nics: &mut [Nic], now: Instant, unix_ms: i64) {
        let mut previous = std::mem::take(&mut self.0);
        for Nic { index, details, .. } in nics {
            let mut history = previous.remove(index).unwrap_or_else(|| NicHistory::new(&details.totals));
            history.record(&details.totals, now, unix_ms);
            let counters = NAMES.into_iter().zip(&history.counters).map(|(name, trend)| trend.counter(name));
            details.errors = counters.filter(|counter| counter.count > 0).collect();
            details.carrier_losses.clone_from(&history.carrier_losses);
            self.0.insert(*index, history);
        }
    }
}

/// In the order of [`NAMES`].
fn values(totals: &ErrorTotals) -> [u64; NAMES.len()] {
    [totals.rx_crc, totals.rx_missed, totals.rx_errors, totals.tx_errors]
}

impl NicHistory {
    fn new(totals: &ErrorTotals) -> NicHistory {
        NicHistory {
            counters: values(totals).map(Trend::new),
            carrier_loss_count: totals.carrier_losses,
            carrier_losses: Vec::new(),
        }
    }

    fn record(&mut self, totals: &ErrorTotals, now: Instant, unix_ms: i64) {
        for (trend, value) in self.counters.iter_mut().zip(values(totals)) {
            trend.record(value, now);
        }
        let new_losses = totals.carrier_losses.saturating_sub(self.carrier_loss_count) as usize;
        self.carrier_loss_count = totals.carrier_losses;
        self.carrier_losses.extend(std::iter::repeat_n(unix_ms, new_losses.min(MAX_CARRIER_LOSSES)));
        let surplus = self.carrier_losses.len().saturating_sub(MAX_CARRIER_LOSSES);
        self.carrier_losses.drain(..surplus);
    }
}

impl Trend {
    fn new(value: u64) -> Trend {
        Trend { value, reported: value, last_growth: None, quiet_period: FIRST_QUIET_PERIOD }
    }

    fn record(&mut self, value: u64, now: Instant) {
        let was_growing = self.last_growth.is_some();
        if value > self.value {
            self.last_growth = Some(now);
        } else if self.last_growth.is_some_and(|at| now.duration_since(at) >= self.quiet_period) {
            self.last_growth = None;
            self.quiet_period = (self.quiet_period * RELAPSE_FACTOR).min(MAX_QUIET_PERIOD);
        }
        self.value = value;
        let keeps_growing = was_growing && self.last_growth.is_some();
        if !keeps_growing {
            self.reported = value;
        }
    }

    fn counter(&self, name: &'static str) -> ErrorCounter {
        ErrorCounter { name, count: self.reported, grew_within: self.last_growth.map(|_| self.quiet_period) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Details;

    /// Returns a function that records a reading of one interface at a given second.
    fn reader() -> impl FnMut(u64, ErrorTotals) -> Details {
        let (mut history, start) = (ErrorHistory::default(), Instant::now());
        move |second, totals| {
            let mut nics = [Nic { details: Details { totals, ..Details::default() }, ..Nic::default() }];
            history.record(&mut nics, start + Duration::from_secs(second), second as i64 * 1000);
            nics[0].details.clone()
        }
    }

    fn crc(rx_crc: u64) -> ErrorTotals {
        ErrorTotals { rx_crc, ..ErrorTotals::default() }
    }

    #[test]
    fn a_counter_is_growing_until_it_has_been_quiet_for_a_period() {
        let mut read = reader();
        for (why, second, total, count, grew_within) in [
            ("errors from before the first reading are old", 0, 7, 7, None),
            ("growth begins", 5, 9, 9, Some(300)),
            ("further growth changes nothing", 10, 500, 9, Some(300)),
            ("not quiet for long enough", 309, 500, 9, Some(300)),
            ("quiet", 310, 500, 500, None),
            ("a relapse needs a longer quiet period", 315, 501, 501, Some(1200)),
            ("quiet again", 1515, 501, 501, None),
            ("a driver's reset is not growth", 1520, 2, 2, None),
        ] {
            let grew_within = grew_within.map(Duration::from_secs);
            let expected = ErrorCounter { name: "rxCrc", count, grew_within };
            assert_eq!(read(second, crc(total)).errors, [expected], "{why}");
        }
    }

    #[test]
    fn a_week_of_regular_errors_changes_the_result_only_a_few_times() {
        for seconds_between_errors in [60, 360, 3600, 20 * 3600] {
            let mut read = reader();
            let seconds = (0..7 * 24 * 3600).step_by(60);
            let mut results: Vec<_> =
                seconds.map(|second| read(second, crc(second / seconds_between_errors)).errors).collect();
            results.dedup();
            assert!((2..=10).contains(&results.len()), "{seconds_between_errors} s: {results:?}");
        }
    }

    #[test]
    fn the_last_three_carrier_losses_are_kept() {
        let mut read = reader();
        let mut losses = |second, carrier_losses| {
            read(second, ErrorTotals { carrier_losses, ..ErrorTotals::default() }).carrier_losses
        };
        assert!(losses(0, 40).is_empty(), "the time of earlier losses is unknown");
        assert_eq!(losses(1, 42), [1000, 1000]);
        assert_eq!(losses(2, 42), [1000, 1000]);
        assert_eq!(losses(3, 44), [1000, 3000, 3000]);
        assert_eq!(losses(4, u32::MAX), [4000; 3]);
    }

    #[test]
    fn removed_interfaces_are_forgotten() {
        let mut history = ErrorHistory::default();
        for index in 0..100 {
            history.record(&mut [Nic { index, ..Nic::default() }], Instant::now(), 0);
        }
        assert_eq!(history.0.len(), 1);
    }
}
