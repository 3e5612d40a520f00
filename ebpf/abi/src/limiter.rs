//! The limiter of a service's capacity. `docs/design/capacities.md` explains it.
//!
//! A service has one token bucket. A client that the agent has given an [`Allowance`] gets that rate first. For any other packet, the less
//! its source's network has had, the deeper it may drain the bucket. The bucket of an overloaded service therefore settles at a depth
//! where the heavy networks get equal shares, and lighter ones still find tokens.

/// The heaviest source may overdraw the bucket by this many nanoseconds of the capacity.
pub const BURST_NS: u64 = 1_000_000_000;
/// A source with half the usage may overdraw it by this much more.
pub const STEP_NS: u64 = 80_000_000;
/// Each [`flow_rank`](crate::flow_rank) adds this much. A known source then outranks a first attempt, unless it is very heavy.
pub const RANK_NS: u64 = 200_000_000;
/// The debt with which a limit starts, if its service has already had more than the burst.
pub const INITIAL_DEBT_NS: u64 = BURST_NS + (DOUBLINGS - 1) * STEP_NS;
/// The packets within allowances get at most this many tenths of the capacity, so that newcomers always have a part.
pub const ALLOWED_TENTHS: u64 = 9;

/// A TCP segment with the flag PSH is a request if its IP packet is shorter than this. A longer one is part of an upload, unless it
/// acknowledges new data.
pub const FULL_SEGMENT_BYTES: u32 = 1_420;
/// The same for a datagram. QUIC fills its packets to at least this length.
pub const FULL_DATAGRAM_BYTES: u32 = 1_200;
/// While the node sends full datagrams on a flow, an incoming one is an acknowledgment if its IP packet is shorter than this.
pub const ACKNOWLEDGMENT_BYTES: u32 = 140;

/// The words in each row of the map `USAGE`.
pub const ROW_WORDS: u32 = 1 << 15;
/// The first word of each part of that map. Networks and sources have two rows each, which form a count-min sketch.
pub const NETWORKS: u32 = 0;
pub const SOURCES: u32 = 2 * ROW_WORDS;
pub const HEAVIEST_SOURCES: u32 = 4 * ROW_WORDS;
/// The [`Allowance`]s, in groups of [`ALLOWANCE_WAYS`]. The next row has the time at which each one's bucket is full.
pub const ALLOWANCES: u32 = 5 * ROW_WORDS;
pub const ALLOWANCE_WAYS: u32 = 4;
/// For each service, the time at which the common bucket of its allowances is full.
pub const ALLOWED_PARTS: u32 = 7 * ROW_WORDS;
/// For each TCP flow, the acknowledgment number of its last full segment that counted as a request.
pub const UPLOADS: u32 = 8 * ROW_WORDS;
/// The words of the whole map. They take 2.25 MiB.
pub const WORDS: u32 = 9 * ROW_WORDS;

/// Usage halves in 2^36 ns, a little over a minute. It thus stands for the total since an overload began, and needs no reset.
const HALF_LIFE_SHIFT: u32 = 36;
const HALF_LIFE: u64 = 1 << HALF_LIFE_SHIFT;
/// The usage of a whole service is this many doublings above the lowest that counts.
const DOUBLINGS: u64 = 16;
const MAX_LEVEL: u64 = DOUBLINGS * HALF_LIFE;
/// The lowest usage that counts, in nanoseconds of the capacity. No packet adds more, so a small capacity tells single packets apart.
const UNIT: u64 = HALF_LIFE >> DOUBLINGS;
/// The heaviest source of a network is forgotten after about this many packets of lighter ones.
const HEAVIEST_PACKETS: u64 = 64;

/// The rate that one source keeps in an overload: a tag of its hash, and the nanoseconds between two of its packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance(pub u64);

impl Allowance {
    /// `source` is a hash that includes the service.
    pub const fn new(source: u64, interval_ns: u32) -> Allowance {
        Allowance((interval_ns as u64) << 32 | source as u32 as u64)
    }

    /// Returns the index of the first word that may have the source's allowance.
    #[inline(always)]
    pub const fn first_index(source: u64) -> u32 {
        ALLOWANCES + (source >> 32) as u32 % (ROW_WORDS / ALLOWANCE_WAYS) * ALLOWANCE_WAYS
    }

    #[inline(always)]
    pub const fn is_of(self, source: u64) -> bool {
        self.0 as u32 == source as u32
    }

    #[inline(always)]
    pub const fn interval_ns(self) -> u64 {
        self.0 >> 32
    }
}

/// The part of a service's capacity that a source or a network has used, on a logarithmic scale.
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
        // `amount` is the usage in nanoseconds of the capacity. It is at least `UNIT`, and the `| 1` shows the compiler that it is not 0.
        let amount = exp2(self.level) >> DOUBLINGS | 1;
        // `growth` is the factor 1 + cost / amount, with 36 fractional bits. Adding its logarithm multiplies the usage by it.
        let cost = if (cost as u64) < UNIT { cost as u64 } else { UNIT };
        let growth = HALF_LIFE + (cost << HALF_LIFE_SHIFT) / amount;
        // The factor is at most 2, and up to there the logarithm is a straight line.
        Usage::capped(self.level + growth - HALF_LIFE)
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
        // The first shift keeps the product within a word.
        BURST_NS + (((MAX_LEVEL.saturating_sub(self.level) >> 8) * STEP_NS) >> (HALF_LIFE_SHIFT - 8))
    }

    #[inline(always)]
    const fn capped(level: u64) -> Usage {
        Usage { level: if level < MAX_LEVEL { level } else { MAX_LEVEL } }
    }
}

/// Approximates 2^`exponent`, by a straight line between the powers of two. Both numbers have 36 fractional bits.
#[inline(always)]
const fn exp2(exponent: u64) -> u64 {
    (HALF_LIFE + exponent % HALF_LIFE) << (exponent / HALF_LIFE)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Returns the usage of a source that has had a steady rate for five minutes.
    fn steady(per_second: u64, capacity: u64) -> Usage {
        let mut word = 0;
        for packet in 0..300 * per_second {
            let now = packet * SECOND / per_second;
            word = Usage::read(word, now).plus((SECOND / capacity) as u32).to_word(now);
        }
        Usage::read(word, 300 * SECOND)
    }

    #[test]
    fn half_the_rate_may_overdraw_one_step_further_at_any_capacity() {
        for (per_second, capacity) in [(10, 50), (30, 1_000), (400, 1_000), (2_000, 10_000_000)] {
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
    fn a_source_with_the_whole_capacity_keeps_the_burst_and_is_forgotten_within_twenty_minutes() {
        let usage = steady(1_000, 1_000);
        assert!((BURST_NS..BURST_NS + STEP_NS / 5).contains(&usage.depth()));
        assert_eq!(Usage::read(usage.to_word(0), 1_200 * SECOND), Usage::NONE);
    }

    #[test]
    fn a_page_of_forty_requests_is_lighter_than_a_slow_bot() {
        let visitor = (0..40).fold(Usage::NONE, |usage, _| usage.plus((SECOND / 300) as u32));
        assert!(visitor < steady(1, 300));
    }
}
