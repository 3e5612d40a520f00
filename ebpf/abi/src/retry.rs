//! The state of a sender that must retry to get in. Real clients do, and forged sources do not. `docs/design/retry-test.md` has the rules.

/// The slots of the retry table. Each holds one [`Retry`], and they take 4 MiB.
pub const RETRY_SLOTS: u32 = 1 << 19;

/// The last attempt of an unknown sender.
///
/// The word has a tag in its high half, then a flag, the time, and a phase in its lowest two bits. The tag's high half identifies the
/// sender, and its low half one of the sender's flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry(pub u64);

/// The treatment of a packet, given its sender's last attempt. The program relies on their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryStep {
    /// Drop it as a first attempt.
    Remember,
    /// Drop it, because it comes too soon.
    Wait,
    /// Pass it within the budget for retries.
    Admit,
    /// Pass it within the budget for repeats. A client may need several packets to get an answer.
    Follow,
    /// Pass it within the budget for repeats.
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
    /// The third and fourth attempts from one port. They get in beside a flood that sends each packet twice.
    pub const PERSISTENT: u32 = 6;
    /// The node has sent UDP to the source in different seconds, or the source has completed a TCP handshake.
    pub const KNOWN: u32 = 7;
}

impl Retry {
    /// Times are in ticks of 2^26 ns, about 67 ms.
    pub const TICK_SHIFT: u32 = 26;
    /// A retry counts only after this many ticks.
    pub const SOONEST: u32 = 2;
    /// The same for a challenged SYN. A SYN that is repeated sooner is the client's reaction to the challenge.
    pub const SOONEST_SYN: u32 = 11;
    /// Most clients retry within this many ticks.
    const PROMPT: u32 = 32;
    /// An attempt expires after this many ticks, which exceeds the 5 s that a stub resolver waits.
    const LATEST: u32 = 96;
    /// An admitted flow passes for this many ticks.
    const FOLLOW: u32 = 4;
    /// If the node does not answer, the flow gets one more chance after each pause of this many ticks.
    const PAUSE: u32 = 13;

    /// The phases.
    const FIRST: u32 = 0;
    const ADMITTED: u32 = 1;
    const REPEATED: u32 = 2;
    /// A retry has found its budget empty.
    const DENIED: u32 = 3;

    /// The flag of an attempt at a service that was not flooded.
    const PROTECTED: u32 = 1 << 31;

    /// The bits of a tag that identify the flow.
    pub(crate) const FLOW: u32 = 0xffff;

    #[inline(always)]
    pub(crate) const fn new(tag: u32, now: u32, phase: u32) -> Retry {
        Retry((tag as u64) << 32 | (now << 2 & !Retry::PROTECTED | phase) as u64)
    }

    #[inline(always)]
    pub const fn first(tag: u32, now: u32) -> Retry {
        Retry::new(tag, now, Retry::FIRST)
    }

    /// Returns a value that belongs to another sender than `tag` does.
    #[inline(always)]
    pub const fn none(tag: u32) -> Retry {
        Retry::first(!tag, 0)
    }

    #[inline(always)]
    pub const fn tag(self) -> u32 {
        (self.0 >> 32) as u32
    }

    #[inline(always)]
    pub const fn is_first(self) -> bool {
        self.phase() == Retry::FIRST
    }

    /// Returns the number of the sender's retries that were denied, which is the priority of its next one. Random sources rarely make a
    /// third attempt, and hardly ever a fourth.
    #[inline(always)]
    pub const fn denials(self) -> u32 {
        if self.phase() != Retry::DENIED {
            return 0;
        }
        // A second denial sets all bits of the flow.
        let is_denied_twice = self.tag() & Retry::FLOW == Retry::FLOW;
        if is_denied_twice { 2 } else { 1 }
    }

    #[inline(always)]
    pub const fn has_sender_of(self, tag: u32) -> bool {
        (self.tag() ^ tag) & !Retry::FLOW == 0
    }

    /// Returns the treatment of a packet with this tag, if this value is its sender's last attempt.
    ///
    /// A sender uses the budget for retries at most twice while it keeps sending. A flood that repeats itself therefore leaves that
    /// budget to new clients.
    #[inline(always)]
    pub const fn step(self, tag: u32, now: u32, soonest: u32) -> RetryStep {
        let age = self.age(now);
        match self.phase() {
            _ if self.is_unrelated(tag, now) => RetryStep::Remember,
            Retry::FIRST | Retry::DENIED if age < soonest => RetryStep::Wait,
            Retry::FIRST | Retry::DENIED if self.tag() == tag && age <= Retry::PROMPT => RetryStep::Admit,
            Retry::FIRST | Retry::DENIED => RetryStep::Repeat,
            Retry::ADMITTED if age <= Retry::FOLLOW => RetryStep::Follow,
            _ if age >= Retry::PAUSE => RetryStep::Repeat,
            _ => RetryStep::Wait,
        }
    }

    /// Returns the value to store after a packet that has taken `step`.
    #[inline(always)]
    pub const fn after(self, step: RetryStep, is_admitted: bool, tag: u32, now: u32) -> Option<Retry> {
        let is_denied = !is_admitted && self.age(now) <= Retry::PROMPT;
        let has_no_flow = self.phase() == Retry::DENIED && self.tag() & Retry::FLOW == 0;
        Some(match step {
            RetryStep::Wait | RetryStep::Follow => return None,
            RetryStep::Remember => Retry::first(tag, now),
            RetryStep::Admit if is_admitted => Retry::new(tag, now, Retry::ADMITTED),
            RetryStep::Admit if is_denied && self.is_first() => Retry::new(tag, now, Retry::DENIED),
            // A sender that has changed its port cannot use the budget for retries. The bits of its flow count its denials instead.
            _ if is_denied && self.is_first() => Retry::new(tag & !Retry::FLOW, now, Retry::DENIED),
            _ if is_denied && has_no_flow => Retry::new(tag | Retry::FLOW, now, Retry::DENIED),
            _ => Retry::new(tag, now, Retry::REPEATED),
        })
    }

    /// Returns the [`flow_rank`] of an attempt, and the value to store, if any. In this function, the phase is the number of retries
    /// so far, up to three.
    #[inline(always)]
    pub const fn rank(self, tag: u32, now: u32) -> (u32, Option<Retry>) {
        let age = self.age(now);
        let retries = self.phase();
        let (rank, retries) = match retries {
            _ if self.is_unrelated(tag, now) => (flow_rank::FIRST, 0),
            // A packet that comes too soon is no retry, so it leaves the stored attempt alone.
            0 if age < Retry::SOONEST => return (flow_rank::FIRST, None),
            _ if age < Retry::SOONEST => return (flow_rank::REPEAT, None),
            0 if self.tag() == tag && age <= Retry::PROMPT => (flow_rank::RETRY, 1),
            1 | 2 if self.tag() == tag => (flow_rank::PERSISTENT, retries + 1),
            // The sum is `REPEAT`, `THIRD` or `FOURTH`.
            0..=2 => (flow_rank::REPEAT + retries, retries + 1),
            _ => (flow_rank::REPEAT, retries),
        };
        (rank, Some(Retry::new(tag, now, retries)))
    }

    /// Returns the same attempt, which a flooded service cannot displace until it expires.
    #[inline(always)]
    pub const fn protected(self) -> Retry {
        Retry(self.0 | Retry::PROTECTED as u64)
    }

    #[inline(always)]
    pub const fn is_protected(self, now: u32) -> bool {
        self.0 as u32 & Retry::PROTECTED != 0 && self.age(now) <= Retry::LATEST
    }

    /// Rates this slot as the place for a packet with this tag. A packet has two slots, and takes the one with the higher result. That
    /// is the slot of its own sender, or else an unprotected slot, or else the slot that has been idle for longer.
    #[inline(always)]
    pub const fn fitness(self, tag: u32, now: u32) -> u32 {
        (self.has_sender_of(tag) as u32) << 31 | (!self.is_protected(now) as u32) << 30 | self.age(now)
    }

    /// Whether a packet is a first attempt, because this value is another sender's or has expired.
    #[inline(always)]
    const fn is_unrelated(self, tag: u32, now: u32) -> bool {
        if !self.has_sender_of(tag) {
            return true;
        }
        let age = self.age(now);
        let lifetime = if self.tag() == tag { Retry::LATEST } else { Retry::PROMPT };
        age > lifetime
    }

    /// Returns the ticks since the attempt.
    #[inline(always)]
    const fn age(self, now: u32) -> u32 {
        let difference = (now << 2).wrapping_sub(self.0 as u32 & !3);
        // The shifts remove the flag `PROTECTED` and the two bits of the phase.
        difference << 1 >> 3
    }

    #[inline(always)]
    const fn phase(self) -> u32 {
        self.0 as u32 & 3
    }
}

#[cfg(test)]
mod tests {
    use super::RetryStep::*;
    use super::*;

    #[test]
    fn three_retries_outrank_a_source_that_keeps_sending() {
        use flow_rank::*;
        let ranks = |tags: [u32; 5], pause: u32| {
            let (mut slot, mut now) = (Retry(0), 1_000);
            tags.map(|tag| {
                let (rank, next) = slot.rank(tag, now);
                (slot, now) = (next.unwrap_or(slot), now + pause);
                rank
            })
        };
        assert_eq!(ranks([7; 5], 15), [FIRST, RETRY, PERSISTENT, PERSISTENT, REPEAT]);
        assert_eq!(ranks([1, 2, 3, 4, 5], 6), [FIRST, REPEAT, THIRD, FOURTH, REPEAT]);
        assert_eq!(ranks([1, 2, 3, 4, 5], 33), [FIRST; 5]);
        assert_eq!(ranks([7; 5], 0), [FIRST; 5]);
    }

    #[test]
    fn a_packet_prefers_the_slot_of_its_sender_then_an_unprotected_one_then_the_older_one() {
        let first = |sender: u32, time| Retry::first(sender << 16, time);
        let slots = [
            first(1, 999).protected(),
            first(2, 800).protected(),
            first(3, 950),
            first(4, 990),
            first(5, 950).protected(),
        ];
        assert!(
            slots.map(|slot| slot.fitness(1 << 16 | 7, 1_000)).is_sorted_by(|better, worse| better > worse)
        );
    }

    #[test]
    fn a_flow_is_admitted_once_when_it_retries_even_if_the_clock_wraps() {
        for start in [1_000, u32::MAX - 3, (1 << 30) - 3] {
            let steps = |tag, phase, ages: [u32; 4]| {
                ages.map(|age| Retry::new(tag, start, phase).step(7, start.wrapping_add(age), Retry::SOONEST))
            };
            assert_eq!(steps(7, Retry::FIRST, [1, 32, 96, 97]), [Wait, Admit, Repeat, Remember]);
            assert_eq!(steps(7, Retry::ADMITTED, [4, 5, 13, 97]), [Follow, Wait, Repeat, Remember]);
            assert_eq!(steps(7, Retry::REPEATED, [0, 12, 13, 97]), [Wait, Wait, Repeat, Remember]);
            assert_eq!(steps(8, Retry::FIRST, [1, 2, 32, 33]), [Wait, Repeat, Repeat, Remember]);
            assert_eq!(steps(7 | 1 << 16, Retry::FIRST, [1, 2, 96, 97]), [Remember; 4]);
        }
    }

    #[test]
    fn a_denied_sender_has_priority_only_for_its_next_attempts() {
        let attempts = |tags: [u32; 5]| {
            let (mut slot, mut now) = (Retry(0), 1_000);
            tags.map(|tag| {
                let taken = (slot.step(tag, now, Retry::SOONEST), slot.denials());
                (slot, now) = (slot.after(taken.0, false, tag, now).unwrap_or(slot), now + 15);
                taken
            })
        };
        assert_eq!(attempts([7; 5]), [(Remember, 0), (Admit, 0), (Admit, 1), (Repeat, 0), (Repeat, 0)]);
        assert_eq!(
            attempts([7, 8, 8, 8, 8]),
            [(Remember, 0), (Repeat, 0), (Repeat, 1), (Repeat, 2), (Repeat, 0)]
        );
    }
}
