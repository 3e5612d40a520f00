//! Turns samples into the points of a curve, and finds its cliff.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

/// A load is too high if more than this share of the probes is lost.
const MAX_LOST_PERCENT: f64 = 1.0;
/// A load is too high if the probes' median latency exceeds this multiple of the median without a flood.
const MAX_SLOWDOWN: f64 = 10.0;
/// A point pools this many samples: those with the least interference.
pub(super) const SAMPLES_PER_POINT: usize = 6;
/// A sample with more interference is disturbed.
const MAX_INTERFERENCE: f64 = 0.03;

/// The raw result of one interval at one load.
#[derive(Clone, Debug, Default)]
pub(super) struct Sample {
    pub length: Duration,
    /// The share of either CPU that went to other programs or to the hypervisor, whichever is larger.
    pub interference: f64,
    /// Flood frames that arrived at the receive queue, including those that found it full.
    pub flood_offered: u64,
    /// Frames of both kinds that found the queue full.
    pub overflowed: u64,
    pub probes_sent: u64,
    /// One for each probe that arrived.
    pub latencies: Vec<Duration>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Point {
    /// The measured rate of the flood.
    pub offered_pps: f64,
    /// The rate at which the full receive queue dropped frames.
    pub overflow_pps: f64,
    pub probes_sent: u64,
    pub probes_lost: u64,
    /// Percentiles cover the probes that arrived. They are absent if none did.
    pub median_us: Option<f64>,
    pub p99_us: Option<f64>,
    /// The largest share of a CPU that other work took during a sample of this point.
    pub interference_percent: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum Cliff {
    /// The receiver copes with the first load, and with none from the second on.
    Found { sustained_pps: f64, overloaded_pps: f64 },
    /// The receiver copes with the highest load that the generator offers.
    NotReached { highest_pps: f64 },
    /// The receiver loses probes even without a flood.
    TooNoisy,
}

#[derive(Clone, Debug, Serialize)]
pub struct Curve {
    pub name: &'static str,
    pub cliff: Cliff,
    /// Flood packets that reached UDP or TCP during the whole run.
    pub flood_passed: u64,
    /// In the order of their loads. The first has no flood.
    pub points: Vec<Point>,
}

/// Returns whether a point has enough undisturbed samples.
pub(super) fn is_complete(samples: &[Sample]) -> bool {
    samples.iter().filter(|sample| sample.interference <= MAX_INTERFERENCE).count() >= SAMPLES_PER_POINT
}

impl Point {
    /// Pools the least disturbed samples. Their latency and loss do not influence the choice.
    fn of(mut samples: Vec<Sample>) -> Point {
        samples.sort_by(|one, other| one.interference.total_cmp(&other.interference));
        samples.truncate(SAMPLES_PER_POINT);
        let seconds: f64 = samples.iter().map(|sample| sample.length.as_secs_f64()).sum();
        let total = |count: fn(&Sample) -> u64| samples.iter().map(count).sum::<u64>();
        let mut latencies: Vec<&Duration> = samples.iter().flat_map(|sample| &sample.latencies).collect();
        latencies.sort_unstable();
        let percentile = |percent: usize| {
            let rank = (latencies.len() * percent).div_ceil(100);
            Some(latencies.get(rank.checked_sub(1)?)?.as_nanos() as f64 / 1e3)
        };
        let probes_sent = total(|sample| sample.probes_sent);
        Point {
            offered_pps: (total(|sample| sample.flood_offered) as f64 / seconds).round(),
            overflow_pps: (total(|sample| sample.overflowed) as f64 / seconds).round(),
            probes_sent,
            probes_lost: probes_sent.saturating_sub(latencies.len() as u64),
            median_us: percentile(50),
            p99_us: percentile(99),
            interference_percent: samples
                .last()
                .map_or(0.0, |sample| (sample.interference * 1e3).round() / 10.0),
        }
    }

    pub fn lost_percent(&self) -> f64 {
        100.0 * self.probes_lost as f64 / self.probes_sent.max(1) as f64
    }

    fn copes(&self, unloaded: &Point) -> bool {
        let medians = self.median_us.zip(unloaded.median_us);
        self.lost_percent() <= MAX_LOST_PERCENT
            && medians.is_some_and(|(median, unloaded)| median <= MAX_SLOWDOWN * unloaded)
    }
}

impl Curve {
    pub(super) fn new(name: &'static str, samples: Vec<Vec<Sample>>, flood_passed: u64) -> Curve {
        let mut points: Vec<Point> = samples.into_iter().map(Point::of).collect();
        points.sort_by(|one, other| one.offered_pps.total_cmp(&other.offered_pps));
        Curve { name, cliff: Cliff::of(&points), flood_passed, points }
    }
}

impl Cliff {
    /// Places the cliff after the highest load that the receiver copes with. A bad point below that load is noise.
    fn of(points: &[Point]) -> Cliff {
        let Some(unloaded) = points.first().filter(|first| first.copes(first)) else {
            return Cliff::TooNoisy;
        };
        let last_good = points.iter().rposition(|point| point.copes(unloaded)).unwrap_or(0);
        let sustained_pps = points[last_good].offered_pps;
        match points.get(last_good + 1) {
            Some(next) => Cliff::Found { sustained_pps, overloaded_pps: next.offered_pps },
            None => Cliff::NotReached { highest_pps: sustained_pps },
        }
    }

    pub(super) fn definition() -> String {
        format!(
            "From the cliff on, every load loses over {MAX_LOST_PERCENT}% of the probes or has over {MAX_SLOWDOWN} times \
             the median latency without a flood."
        )
    }
}

impl fmt::Display for Cliff {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cliff::Found { sustained_pps, overloaded_pps } => {
                write!(out, "cliff between {:.2} and {:.2} Mpps", sustained_pps / 1e6, overloaded_pps / 1e6)
            }
            Cliff::NotReached { highest_pps } => {
                write!(out, "cliff not reached: the generator's limit is {:.2} Mpps", highest_pps / 1e6)
            }
            Cliff::TooNoisy => {
                write!(out, "no result: probes are lost without a flood, so use a quieter machine")
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Builds a curve from (probes lost of 100, latency in microseconds) at 0, 1, 2… Mpps.
    pub fn curve(name: &'static str, steps: &[(usize, u64)]) -> Curve {
        let sample = |(&(lost, latency), step): (&(usize, u64), u64)| {
            vec![Sample {
                length: Duration::from_secs(1),
                flood_offered: step * 1_000_000,
                probes_sent: 100,
                latencies: vec![Duration::from_micros(latency); 100 - lost],
                ..Sample::default()
            }]
        };
        Curve::new(name, steps.iter().zip(0..).map(sample).collect(), 0)
    }

    fn cliff(steps: &[(usize, u64)]) -> Cliff {
        curve("test", steps).cliff
    }

    #[test]
    fn loss_or_delay_makes_a_cliff() {
        let expected = Cliff::Found { sustained_pps: 1e6, overloaded_pps: 2e6 };
        assert_eq!(cliff(&[(0, 10), (1, 10), (2, 10), (50, 10)]), expected);
        assert_eq!(cliff(&[(0, 10), (0, 100), (0, 101)]), expected);
        assert_eq!(cliff(&[(0, 10), (0, 10), (100, 10)]), expected);
    }

    #[test]
    fn a_bad_point_below_a_good_one_is_no_cliff() {
        assert_eq!(cliff(&[(0, 10), (30, 10), (0, 10)]), Cliff::NotReached { highest_pps: 2e6 });
        let later = Cliff::Found { sustained_pps: 2e6, overloaded_pps: 3e6 };
        assert_eq!(cliff(&[(0, 10), (30, 10), (0, 10), (30, 10)]), later);
    }

    #[test]
    fn loss_without_a_flood_gives_no_result() {
        assert_eq!(cliff(&[(6, 10), (0, 10)]), Cliff::TooNoisy);
        assert_eq!(cliff(&[]), Cliff::TooNoisy);
    }

    #[test]
    fn a_point_pools_the_least_disturbed_samples_and_counts_lost_probes() {
        let sample = |interference, flood_offered, latencies: std::ops::RangeInclusive<u64>| Sample {
            interference,
            length: Duration::from_millis(250),
            flood_offered,
            overflowed: 5,
            probes_sent: 125,
            latencies: latencies.map(Duration::from_micros).collect(),
        };
        let mut samples = vec![sample(0.3, 9000, 1..=125); 4];
        for _ in 0..SAMPLES_PER_POINT / 2 {
            assert!(!is_complete(&samples));
            samples.extend([sample(0.02, 100, 101..=200), sample(0.01, 300, 1..=100)]);
        }
        assert!(is_complete(&samples));
        let point = Point::of(samples);
        assert_eq!(point.interference_percent, 2.0);
        assert_eq!((point.offered_pps, point.overflow_pps, point.lost_percent()), (800.0, 20.0, 20.0));
        assert_eq!((point.median_us, point.p99_us), (Some(100.0), Some(198.0)));
    }
}
