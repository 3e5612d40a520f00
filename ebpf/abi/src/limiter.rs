//! The limiter of a service's capacity. `docs/design/capacities.md` explains it.
//!
//! A service has one token bucket. The less a source's network has recently used it, the deeper the source may drain it. The bucket of an
//! overloaded service therefore settles at a depth where the heavy networks get equal shares, and lighter ones still find tokens.

/// The heaviest source may overdraw the bucket by this many nanoseconds of the capacity.
pub const BURST_NS: u64 = 1_000_000_000;
/// A source with half the usage may overdraw it by this much more.
pub const STEP_NS: u64 = 80_000_000;
/// Each [`flow_rank`](crate::flow_rank) adds this much. A known source then outranks a first attempt, whatever its usage.
pub const RANK_NS: u64 = 200_000_000;
/// The debt with which a limit starts, if its service has already had more than the burst.
pub const INITIAL_DEBT_NS: u64 = BURST_NS + 8 * STEP_NS;

/// A TCP segment with the flag PSH is a request if its IP packet is shorter than this. A longer one is part of an upload.
pub const FULL_SEGMENT_BYTES: u32 = 1_420;
/// The same for a datagram. QUIC fills its packets to at least this length.
pub const FULL_DATAGRAM_BYTES: u32 = 1_200;

/// The words in each row of the map `USAGE`.
pub const ROW_WORDS: u32 = 1 << 15;
/// The first word of each part of that map. Networks and sources have two rows each, which form a count-min sketch.
pub const NETWORKS: u32 = 0;
pub const SOURCES: u32 = 2 * ROW_WORDS;
pub const HEAVIEST_SOURCES: u32 = 4 * ROW_WORDS;
/// The words of the whole map. They take 1.25 MiB.
pub const WORDS: u32 = 5 * ROW_WORDS;

/// Usage halves in 2^31 ns, about two seconds.
const HALF_LIFE_SHIFT: u32 = 31;
const HALF_LIFE: u64 = 1 << HALF_LIFE_SHIFT;
/// The usage of a whole service is this many doublings above the lowest that counts.
const DOUBLINGS: u64 = 12;
const MAX_LEVEL: u64 = DOUBLINGS * HALF_LIFE;
/// The heaviest source of a network is forgotten after about this many packets of lighter ones.
const HEAVIEST_PACKETS: u64 = 64;

/// The part of a service's capacity that a source or a network has recently used, on a logarithmic scale.
///
/// The level is the time in which the usage decays to nothing. The map holds the end of that time, so decay needs no write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Usage {
    pub level: u64,
}

impl Usage {
    pub const NONE: Usage = Usage { level: 0 };

    #[inline(always)]
    pub const fn read(word: u64, now: u64) -> Usage {
        Usage::capped(word.saturating_sub(now))
    }

    #[inline(always)]
    pub const fn to_word(self, now: u64) -> u64 {
        now + self.level
    }

    /// Returns the usage after one more packet. `cost` is the packet's part of the capacity, in nanoseconds.
    #[inline(always)]
    #[must_use]
    pub const fn plus(self, cost: u32) -> Usage {
        // `amount` is the usage in nanoseconds of the capacity. It is at least 2^19, and the `| 1` shows the compiler that it is not 0.
        let amount = exp2(self.level) >> DOUBLINGS | 1;
        // `growth` is the factor 1 + cost / amount, with 31 fractional bits. Adding its logarithm multiplies the usage by it.
        let growth = HALF_LIFE + ((cost as u64) << HALF_LIFE_SHIFT) / amount;
        Usage::capped(self.level + log2(growth))
    }

    /// Returns the effective usage of a source in this network. A source that is lighter than the network's heaviest gets in
    /// before its neighbours, and the network as a whole still gets one share.
    #[inline(always)]
    #[must_use]
    pub const fn for_source(self, source: Usage, heaviest: Usage) -> Usage {
        let advantage = heaviest.level.saturating_sub(source.level);
        Usage { level: self.level.saturating_sub(advantage) }
    }

    /// Returns the usage of a network's heaviest source after one of its sources has been admitted.
    ///
    /// A network above its share gets only lighter sources in. They pull this usage down, and so end their own advantage.
    #[inline(always)]
    #[must_use]
    pub const fn after_admitting(self, source: Usage) -> Usage {
        if source.level >= self.level {
            return source;
        }
        Usage { level: self.level - (self.level - source.level) / HEAVIEST_PACKETS }
    }

    /// Returns the debt of the service's bucket up to which a source with this usage is admitted, in nanoseconds.
    #[inline(always)]
    pub const fn depth(self) -> u64 {
        BURST_NS + ((MAX_LEVEL.saturating_sub(self.level) * STEP_NS) >> HALF_LIFE_SHIFT)
    }

    #[inline(always)]
    const fn capped(level: u64) -> Usage {
        Usage { level: if level < MAX_LEVEL { level } else { MAX_LEVEL } }
    }
}

/// Approximates 2^`exponent`, by a straight line between the powers of two. Both numbers have 31 fractional bits.
#[inline(always)]
const fn exp2(exponent: u64) -> u64 {
    (HALF_LIFE + exponent % HALF_LIFE) << (exponent / HALF_LIFE)
}

/// The inverse of [`exp2`]. `number` must stand for at least 1.
#[inline(always)]
const fn log2(number: u64) -> u64 {
    let whole = (u64::BITS - 1 - (number >> HALF_LIFE_SHIFT | 1).leading_zeros()) as u64;
    whole * HALF_LIFE + (number >> whole) % HALF_LIFE
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Returns the usage of a source that has had a steady rate for half a minute.
    fn steady(per_second: u64, capacity: u64) -> Usage {
        let mut word = 0;
        for packet in 0..30 * per_second {
            let now = packet * SECOND / per_second;
            word = Usage::read(word, now).plus((SECOND / capacity) as u32).to_word(now);
        }
        Usage::read(word, 30 * SECOND)
    }

    #[test]
    fn half_the_rate_may_overdraw_one_step_further_at_any_capacity() {
        for (per_second, capacity) in [(10, 50), (30, 1_000), (700, 1_000), (20_000, 10_000_000)] {
            let step = steady(per_second / 2, capacity).depth() - steady(per_second, capacity).depth();
            assert!(step.abs_diff(STEP_NS) < STEP_NS / 5, "{per_second} of {capacity}: {step}");
        }
    }

    #[test]
    fn every_higher_rate_gets_less_depth() {
        let depths = [10, 11, 13, 15, 17, 20, 23, 27].map(|per_second| steady(per_second, 100).depth());
        assert!(depths.is_sorted_by(|lighter, heavier| lighter > heavier), "{depths:?}");
    }

    #[test]
    fn a_source_with_the_whole_capacity_keeps_the_burst_and_is_forgotten_within_half_a_minute() {
        let usage = steady(100, 100);
        assert!((BURST_NS..BURST_NS + STEP_NS / 10).contains(&usage.depth()));
        assert_eq!(Usage::read(usage.to_word(0), 30 * SECOND), Usage::NONE);
    }
}
