//! The bounds on a detector's memory.

/// The sizes of a detector's tables. Each must be at least 4.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// Hosts and prefixes that are tracked. When the table is full, the quietest quarter is evicted.
    pub targets: usize,
    /// Samples of the last seconds, from which a flood is mined.
    pub recent_samples: usize,
    /// Samples of ordinary traffic. As many again can wait in quarantine.
    pub baseline_samples: usize,
}

impl Capacity {
    /// Enough for the samples of a whole fleet.
    pub const FLEET: Capacity =
        Capacity { targets: 32_768, recent_samples: 131_072, baseline_samples: 65_536 };
}
