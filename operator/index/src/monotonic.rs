//! A time on the operator's monotonic clock.

use std::ops::{Add, AddAssign, Sub};

use serde::{Deserialize, Serialize};

/// Milliseconds that are unaffected by changes of the system clock. Timeouts and hold times use them, and objects use wall time.
///
/// The clock starts at the Unix time of the process's start, so a time that another leader has stored is about right.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Monotonic(pub i64);

impl Add<i64> for Monotonic {
    type Output = Monotonic;

    fn add(self, milliseconds: i64) -> Monotonic {
        Monotonic(self.0.saturating_add(milliseconds))
    }
}

impl AddAssign<i64> for Monotonic {
    fn add_assign(&mut self, milliseconds: i64) {
        *self = *self + milliseconds;
    }
}

impl Sub<i64> for Monotonic {
    type Output = Monotonic;

    fn sub(self, milliseconds: i64) -> Monotonic {
        Monotonic(self.0.saturating_sub(milliseconds))
    }
}

impl Sub for Monotonic {
    /// Milliseconds.
    type Output = i64;

    fn sub(self, earlier: Monotonic) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}
