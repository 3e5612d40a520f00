//! The tables of the SYN challenge and of the match `connection`. `docs/design/defences.md` explains their use.

/// Each holds one [`Retry`]. They take 4 MiB.
pub const RETRY_SLOTS: u32 = 1 << 19;
/// Each holds one [`TrustedSource`]. They take 4 MiB.
pub const TRUSTED_SLOTS: u32 = 1 << 18;
/// Token buckets for the challenges to a /24 or a /48. They take 2 MiB.
pub const REPLY_BUCKETS: u32 = 1 << 18;

/// Retried packets that a node admits per second. SYNs and other packets each have this budget.
pub const RETRIES_PER_SECOND: u64 = 1_000;
pub const SYNS_PER_TRUSTED_SOURCE: u64 = 200;
pub const REPLIES_PER_NETWORK: u64 = 100;
pub const TRUST_SECONDS: u32 = 300;

/// The words of the map `DEFENCE`.
pub mod defence_word {
    /// The agent sets it once the flow table has every open connection. Until then, no flow counts as unknown.
    pub const FLOWS_COMPLETE: u32 = 0;
    /// The token buckets for retries.
    pub const RETRIES: u32 = 1;
    pub const SYN_RETRIES: u32 = 2;
    pub const COUNT: u32 = 3;
}

/// A source that has answered a challenge.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct TrustedSource {
    /// A hash of the address in the high half, and the second of the answer in the low half.
    pub identity: u64,
    /// The token bucket for its SYNs.
    pub full_at: u64,
}

/// The first packet of an unknown flow. Real clients send it again, and forged sources do not.
///
/// The word has a tag in its high half, then the time, and in its lowest bit whether the flow has been admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry(pub u64);

/// The treatment of a packet, given the [`Retry`] in its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryStep {
    /// Drop it, and store [`Retry::first`].
    Remember,
    Wait,
    /// Pass it if the budget allows, and then store [`Retry::admitted`].
    Admit,
    /// Pass it if the budget allows. A client may need several packets to get an answer.
    Follow,
}

impl Retry {
    /// Times are in ticks of 2^26 ns, about 67 ms.
    pub const TICK_SHIFT: u32 = 26;
    /// The delay of a retry that counts. A SYN that is repeated sooner is the client's reaction to the challenge.
    pub const SOONEST: u32 = 2;
    pub const SOONEST_SYN: u32 = 11;
    const LATEST: u32 = 64;
    /// An admitted flow passes for the first of these times. If the node has not answered, it begins anew after the second.
    const FOLLOW: u32 = 4;
    const PAUSE: u32 = 32;

    #[inline(always)]
    pub const fn first(tag: u32, now: u32) -> Retry {
        Retry((tag as u64) << 32 | (now << 1) as u64)
    }

    #[inline(always)]
    pub const fn admitted(tag: u32, now: u32) -> Retry {
        Retry(Retry::first(tag, now).0 | 1)
    }

    #[inline(always)]
    pub const fn step(self, tag: u32, now: u32, soonest: u32) -> RetryStep {
        let (age, is_admitted) = ((now << 1).wrapping_sub(self.0 as u32 & !1) >> 1, self.0 & 1 != 0);
        if (self.0 >> 32) as u32 != tag || age > if is_admitted { Retry::PAUSE } else { Retry::LATEST } {
            RetryStep::Remember
        } else if is_admitted && age <= Retry::FOLLOW {
            RetryStep::Follow
        } else if !is_admitted && age >= soonest {
            RetryStep::Admit
        } else {
            RetryStep::Wait
        }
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
    fn a_flow_is_admitted_for_a_moment_after_it_retries_even_when_the_clock_wraps() {
        for start in [1_000, u32::MAX - 3, (1 << 31) - 3] {
            let steps = |retry: Retry, ages: [u32; 4]| {
                ages.map(|age| retry.step(7, start.wrapping_add(age), Retry::SOONEST))
            };
            assert_eq!(steps(Retry::first(7, start), [1, 2, 64, 65]), [Wait, Admit, Admit, Remember]);
            assert_eq!(steps(Retry::admitted(7, start), [4, 5, 32, 33]), [Follow, Wait, Wait, Remember]);
            assert_eq!(steps(Retry::first(8, start), [1, 2, 64, 65]), [Remember; 4]);
        }
    }
}
