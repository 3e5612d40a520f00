//! The ceilings of the suites. They are Sluice's present results, and may only fall.
//!
//! When you lower one of `RELEASE`, also update the results in `docs/development/simulation.md`.

use crate::history::History;
use crate::suite::{Ceilings, Suite};

const NOTHING_LOST: Ceilings =
    Ceilings { unanswered: 0, unanswered_without_agent: 0, broken_tcp: 0, broken_udp: 0 };

/// `make test` runs this suite.
pub const SHORT: Suite = Suite {
    draw: History::generate,
    first_seeds: &[1],
    histories_per_seed: 34,
    ceilings: Ceilings { unanswered: 0, unanswered_without_agent: 0, broken_tcp: 0, broken_udp: 4 },
};

/// `make test-simulation` runs this suite.
pub const RELEASE: Suite = Suite {
    draw: History::generate,
    first_seeds: &[7_000_000, 8_000_000],
    histories_per_seed: 5_000,
    ceilings: Ceilings { unanswered: 4, unanswered_without_agent: 4, broken_tcp: 3_577, broken_udp: 2_799 },
};

/// `make test` runs this suite of planned work.
pub const SHORT_PLANNED: Suite =
    Suite { draw: History::planned, first_seeds: &[1], histories_per_seed: 8, ceilings: NOTHING_LOST };

/// `make test-simulation` runs this suite of planned work.
pub const PLANNED: Suite =
    Suite { draw: History::planned, first_seeds: &[1], histories_per_seed: 1_000, ceilings: NOTHING_LOST };
