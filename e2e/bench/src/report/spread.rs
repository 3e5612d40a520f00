//! Summarises one figure over the processes of a benchmark.

use serde::Serialize;

use crate::median;

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Spread {
    pub median: f64,
    pub least: f64,
    pub most: f64,
}

impl Spread {
    pub fn of(values: impl Iterator<Item = f64> + Clone) -> Spread {
        Spread {
            median: median(values.clone()),
            least: values.clone().fold(f64::INFINITY, f64::min),
            most: values.fold(f64::NEG_INFINITY, f64::max),
        }
    }

    /// Returns half of the range over the processes.
    pub fn error(&self) -> f64 {
        (self.most - self.least) / 2.0
    }
}
