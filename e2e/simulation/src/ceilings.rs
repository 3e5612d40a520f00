//! The ceilings of the two suites. They are Sluice's present results, and may only fall.
//!
//! When you lower one of `RELEASE`, also update the results in `docs/development/simulation.md`.

use crate::suite::{Ceilings, Suite};

/// `make test` runs this suite.
pub const SHORT: Suite = Suite {
    first_seeds: &[1],
    histories_per_seed: 34,
    ceilings: Ceilings { unanswered: 0, unanswered_without_agent: 0, broken_tcp: 0, broken_udp: 5 },
};

/// `make test-simulation` runs this suite.
pub const RELEASE: Suite = Suite {
    first_seeds: &[7_000_000, 8_000_000],
    histories_per_seed: 5_000,
    ceilings: Ceilings { unanswered: 4, unanswered_without_agent: 4, broken_tcp: 3_734, broken_udp: 3_004 },
};
