//! The tables of the SYN challenge and of the match `connection`. `docs/design/defences.md` explains their use.

/// Each holds one [`Retry`]. They take 4 MiB.
pub const RETRY_SLOTS: u32 = 1 << 19;
/// Each holds one [`TrustedSource`]. They take 4 MiB.
pub const TRUSTED_SLOTS: u32 = 1 << 18;
/// Token buckets for the challenges to a /24 or a /48, and for the new flows of a UDP peer. They take 2 MiB.
pub const SOURCE_BUCKETS: u32 = 1 << 18;

/// Retried packets that a node admits per second. SYNs and other packets each have this budget.
pub const RETRIES_PER_SECOND: u64 = 1_000;
/// The budget of senders that have had their retry, or that retry late or from another port.
pub const REPEATS_PER_SECOND: u64 = 200;
/// Packets of unknown flows that pass per second from an address to which the node has recently sent UDP.
pub const NEW_FLOWS_PER_PEER: u64 = 300;
pub const SYNS_PER_TRUSTED_SOURCE: u64 = 200;
pub const REPLIES_PER_NETWORK: u64 = 100;
pub const TRUST_SECONDS: u32 = 300;

/// The words of the map `DEFENCE`.
pub mod defence_word {
    /// The agent sets it once the flow table has every open connection. Until then, no flow counts as unknown.
    pub const FLOWS_COMPLETE: u32 = 0;
    /// The interfaces that have the flow recorder, as bit `index % 64`. A packet that came in by one and leaves is forwarded.
    pub const RECORDED_INTERFACES: u32 = 1;
    /// The token buckets for retries and for repeats. Each is followed by the same for SYNs.
    pub const RETRIES: u32 = 2;
    pub const REPEATS: u32 = 4;
    pub const COUNT: u32 = 6;
}

/// A source that has answered a challenge.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct TrustedSource {
    /// A hash of the address in the high half. The low half has the second of the answer, above a bit that is set once the source has
    /// also repeated its SYN.
    pub identity: u64,
    /// The token bucket for its SYNs.
    pub full_at: u64,
}

/// The results of the programs that the generated fast path runs for a defence.
pub mod defence_result {
    /// From `sluice_connection`: the `connection` field does not match.
    pub const KNOWN: u32 = 0;
    /// From `sluice_connection`: the `connection` field matches.
    pub const UNKNOWN: u32 = 1;
    /// The packet may be admitted, which only the pipeline does. The function has changed nothing. The challenge's other results
    /// are XDP actions.
    pub const UNDECIDED: u32 = 2;
}

/// The first packet of an unknown flow. Real clients send it again, and forged sources do not.
///
/// The word has a tag in its high half, then the time, and a phase in its lowest two bits. The tag's high half identifies the slot's
/// owner, and its low half one of the owner's flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry(pub u64);

/// The treatment of a packet, given the [`Retry`] in its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryStep {
    /// Drop it, and store [`Retry::first`].
    Remember,
    Wait,
    /// Pass it within the budget for retries, and then store [`Retry::admitted`].
    Admit,
    /// Pass it within the budget for repeats. A client may need several packets to get an answer.
    Follow,
    /// Pass it within the budget for repeats, and store [`Retry::repeated`] in any case.
    Repeat,
}

/// The ranks of the new flows at a service that is at its capacity. The higher one gets in first.
pub mod flow_rank {
    pub const FIRST: u32 = 1;
    /// A late retry, or one from another port. A flood that replays its packets has this rank.
    pub const REPEAT: u32 = 2;
    /// The third and fourth attempts in a row. The sources of a flood rarely make them by chance, and those that keep sending make
    /// them once.
    pub const THIRD: u32 = 3;
    pub const FOURTH: u32 = 4;
    /// The first retry, if it is prompt and comes from the same port.
    pub const RETRY: u32 = 5;
    /// The node has sent UDP to the source in different seconds.
    pub const KNOWN: u32 = 6;
}

impl Retry {
    /// Times are in ticks of 2^26 ns, about 67 ms.
    pub const TICK_SHIFT: u32 = 26;
    /// The delay of a retry that counts. A SYN that is repeated sooner is the client's reaction to the challenge.
    pub const SOONEST: u32 = 2;
    pub const SOONEST_SYN: u32 = 11;
    /// Most clients retry within the first of these times. The second exceeds the 5 s that a stub resolver waits.
    const PROMPT: u32 = 32;
    const LATEST: u32 = 96;
    /// An admitted flow passes for the first of these times. If the node does not answer, it gets one chance in each of the second.
    const FOLLOW: u32 = 4;
    const PAUSE: u32 = 13;

    const FIRST: u32 = 0;
    const ADMITTED: u32 = 1;
    const REPEATED: u32 = 2;

    #[inline(always)]
    const fn new(tag: u32, now: u32, phase: u32) -> Retry {
        Retry((tag as u64) << 32 | (now << 2 | phase) as u64)
    }

    #[inline(always)]
    pub const fn first(tag: u32, now: u32) -> Retry {
        Retry::new(tag, now, Retry::FIRST)
    }

    #[inline(always)]
    pub const fn admitted(tag: u32, now: u32) -> Retry {
        Retry::new(tag, now, Retry::ADMITTED)
    }

    #[inline(always)]
    pub const fn repeated(tag: u32, now: u32) -> Retry {
        Retry::new(tag, now, Retry::REPEATED)
    }

    #[inline(always)]
    pub const fn has_tag(self, tag: u32) -> bool {
        (self.0 >> 32) as u32 == tag
    }

    /// An owner uses the budget for retries only once while it keeps sending. A flood that repeats itself therefore leaves that
    /// budget to new clients.
    #[inline(always)]
    pub const fn step(self, tag: u32, now: u32, soonest: u32) -> RetryStep {
        let (age, phase) = self.age_and_phase(now);
        let difference = (self.0 >> 32) as u32 ^ tag;
        match phase {
            _ if difference >> 16 != 0 || age > Retry::LATEST => RetryStep::Remember,
            _ if difference != 0 && age > Retry::PROMPT => RetryStep::Remember,
            Retry::FIRST if age < soonest => RetryStep::Wait,
            Retry::FIRST if difference == 0 && age <= Retry::PROMPT => RetryStep::Admit,
            Retry::FIRST => RetryStep::Repeat,
            Retry::ADMITTED if age <= Retry::FOLLOW => RetryStep::Follow,
            _ if age >= Retry::PAUSE => RetryStep::Repeat,
            _ => RetryStep::Wait,
        }
    }

    /// Returns the [`flow_rank`] of an attempt, and the slot's next value. Here the phase counts the retries, up to three.
    #[inline(always)]
    pub const fn rank(self, tag: u32, now: u32) -> (u32, Retry) {
        let (age, retries) = self.age_and_phase(now);
        match (self.step(tag, now, Retry::SOONEST), retries) {
            // Its owner would have to start over.
            (_, 1 | 2) if !self.has_owner_of(tag) && age <= Retry::PROMPT => (flow_rank::FIRST, self),
            (RetryStep::Remember, _) => (flow_rank::FIRST, Retry::first(tag, now)),
            (RetryStep::Admit, _) => (flow_rank::RETRY, Retry::new(tag, now, 1)),
            (RetryStep::Wait, 0) => (flow_rank::FIRST, self),
            _ if age < Retry::SOONEST => (flow_rank::REPEAT, self),
            (_, 0..=2) => (flow_rank::REPEAT + retries, Retry::new(tag, now, retries + 1)),
            _ => (flow_rank::REPEAT, Retry::new(tag, now, retries)),
        }
    }

    /// Whether this slot suits a packet better than the other one: it has the packet's owner, or else has been idle for longer.
    #[inline(always)]
    pub const fn suits_better(self, other: Retry, tag: u32, now: u32) -> bool {
        self.has_owner_of(tag)
            || (!other.has_owner_of(tag) && self.age_and_phase(now).0 >= other.age_and_phase(now).0)
    }

    #[inline(always)]
    const fn has_owner_of(self, tag: u32) -> bool {
        ((self.0 >> 32) as u32 ^ tag) >> 16 == 0
    }

    #[inline(always)]
    const fn age_and_phase(self, now: u32) -> (u32, u32) {
        ((now << 2).wrapping_sub(self.0 as u32 & !3) >> 2, self.0 as u32 & 3)
    }
}

/// SipHash (Aumasson and Bernstein) of whole words, with `C` rounds for each word and `D` at the end.
#[derive(Clone, Copy)]
pub struct SipHash<const C: usize, const D: usize>([u64; 4]);

impl<const C: usize, const D: usize> SipHash<C, D> {
    #[inline(always)]
    pub const fn new([k0, k1]: [u64; 2]) -> Self {
        SipHash([
            k0 ^ 0x736f_6d65_7073_6575,
            k1 ^ 0x646f_7261_6e64_6f6d,
            k0 ^ 0x6c79_6765_6e65_7261,
            k1 ^ 0x7465_6462_7974_6573,
        ])
    }

    #[inline(always)]
    #[must_use]
    pub fn with(mut self, word: u64) -> Self {
        self.0[3] ^= word;
        (0..C).for_each(|_| self.round());
        self.0[0] ^= word;
        self
    }

    /// `tail` holds the last bytes of the message, at most seven. `length` counts all of its bytes.
    #[inline(always)]
    pub fn finish(self, tail: u64, length: u8) -> u64 {
        let mut last = self.with((length as u64) << 56 | tail);
        last.0[2] ^= 0xff;
        (0..D).for_each(|_| last.round());
        last.0[0] ^ last.0[1] ^ last.0[2] ^ last.0[3]
    }

    #[inline(always)]
    fn round(&mut self) {
        let [a, b, c, d] = self.0;
        let (a, c) = (a.wrapping_add(b), c.wrapping_add(d));
        let (b, d) = (b.rotate_left(13) ^ a, d.rotate_left(16) ^ c);
        let (a, c) = (a.rotate_left(32).wrapping_add(d), c.wrapping_add(b));
        self.0 = [a, b.rotate_left(17) ^ c, c.rotate_left(32), d.rotate_left(21) ^ a];
    }
}

#[cfg(test)]
mod tests {
    use super::RetryStep::*;
    use super::*;

    #[test]
    fn siphash_agrees_with_the_test_vector_of_its_paper() {
        let hash = SipHash::<2, 4>::new([0x0706_0504_0302_0100, 0x0f0e_0d0c_0b0a_0908]);
        assert_eq!(hash.with(0x0706_0504_0302_0100).finish(0x000e_0d0c_0b0a_0908, 15), 0xa129_ca61_49be_45e5);
    }

    #[test]
    fn three_retries_outrank_a_source_that_keeps_sending() {
        use flow_rank::*;
        let ranks = |tags: [u32; 5], pause: u32| {
            let (mut slot, mut now) = (Retry(0), 1_000);
            tags.map(|tag| {
                let (rank, next) = slot.rank(tag, now);
                (slot, now) = (next, now + pause);
                rank
            })
        };
        assert_eq!(ranks([7; 5], 15), [FIRST, RETRY, THIRD, FOURTH, REPEAT]);
        assert_eq!(ranks([1, 2, 3, 4, 5], 6), [FIRST, REPEAT, THIRD, FOURTH, REPEAT]);
        assert_eq!(ranks([1, 2, 1 << 16, 3, 4], 6), [FIRST, REPEAT, FIRST, THIRD, FOURTH]);
        assert_eq!(ranks([1, 2, 3, 4, 5], 33), [FIRST; 5]);
        assert_eq!(ranks([7; 5], 0), [FIRST; 5]);
    }

    #[test]
    fn a_packet_takes_the_slot_of_its_owner_or_else_the_older_one() {
        let (young, old) = (Retry::first(1 << 16, 990), Retry::first(2 << 16, 900));
        for (tag, is_young) in [(1 << 16 | 7, true), (2 << 16, false), (3 << 16, false)] {
            assert_eq!(
                [young.suits_better(old, tag, 1_000), old.suits_better(young, tag, 1_000)],
                [is_young, !is_young]
            );
        }
    }

    #[test]
    fn a_flow_is_admitted_once_when_it_retries_even_if_the_clock_wraps() {
        for start in [1_000, u32::MAX - 3, (1 << 30) - 3] {
            let steps = |retry: Retry, ages: [u32; 4]| {
                ages.map(|age| retry.step(7, start.wrapping_add(age), Retry::SOONEST))
            };
            assert_eq!(steps(Retry::first(7, start), [1, 32, 96, 97]), [Wait, Admit, Repeat, Remember]);
            assert_eq!(steps(Retry::admitted(7, start), [4, 5, 13, 97]), [Follow, Wait, Repeat, Remember]);
            assert_eq!(steps(Retry::repeated(7, start), [0, 12, 13, 97]), [Wait, Wait, Repeat, Remember]);
            let (other_flow, other_owner) = (Retry::first(8, start), Retry::first(7 | 1 << 16, start));
            assert_eq!(steps(other_flow, [1, 2, 32, 33]), [Wait, Repeat, Repeat, Remember]);
            assert_eq!(steps(other_owner, [1, 2, 96, 97]), [Remember; 4]);
        }
    }
}
