//! The map `PROOFS`, an array of words that records the clients that the node has served. `docs/design/defences.md` explains its use.
//!
//! Several small tables share it, because a program can use only 64 maps. Each constant is the index of a table's first word.

/// The node's open SYN-ACKs, by [`syn_ack_index`]. The low half of a word is an [`expected_ack`], and the high half a hash of the client.
pub const SYN_ACKS: u32 = 0;
/// When the node last sent from each UDP port, in nanoseconds of CLOCK_MONOTONIC. A busy flow updates it once per second. The
/// value 1 marks a port with a connected socket that has not sent.
pub const UDP_PORTS: u32 = SYN_ACKS + (1 << 16);
/// When a client last proved its address at TCP port 53, by the last byte of the node's address.
pub const DNS_HANDSHAKES: u32 = UDP_PORTS + (1 << 16);
/// Hashes of the sources that got in by a retransmission, without an answer to their challenge.
pub const WAITED: u32 = DNS_HANDSHAKES + 256;
pub const WAITED_SLOTS: u32 = 1 << 12;
/// The number of [`WAITED`] sources that have completed a handshake since any source last answered a challenge. The next word has
/// the time of the last such handshake.
pub const UNANSWERED: u32 = WAITED + WAITED_SLOTS;
/// Two token buckets for each service of a rule with `LISTED_SERVICES`.
pub const SERVICES: u32 = UNANSWERED + 8;
pub const SERVICE_SLOTS: u32 = 1 << 15;
/// The addresses to which the node has sent UDP, each as a [`Served`].
pub const SERVED: u32 = SERVICES + 2 * SERVICE_SLOTS;
pub const SERVED_WAYS: u32 = 4;
const SERVED_BUCKETS: u32 = 1 << 17;
/// One byte for each hash of a sender, with the time of its last retry.
pub const RETRIED: u32 = SERVED + SERVED_WAYS * SERVED_BUCKETS;
pub const RETRIED_WORDS: u32 = 1 << 15;
/// The [`short_tag`] of each word of [`SERVED`]. These bytes and the next stay in the CPU's cache, and their tables do not.
pub const SERVED_TAGS: u32 = RETRIED + RETRIED_WORDS;
/// The same for each [`TrustedSource`](crate::TrustedSource).
pub const TRUSTED_TAGS: u32 = SERVED_TAGS + SERVED_WAYS * SERVED_BUCKETS / 8;
/// The words of the whole map. They take 6.5 MiB.
pub const WORDS: u32 = TRUSTED_TAGS + crate::defence::TRUSTED_SLOTS / 8;

/// Returns one byte of a hash. It is never 0, because 0 marks an unused byte.
#[inline(always)]
pub const fn short_tag(hash: u64) -> u8 {
    hash as u8 | 1
}

/// `ack` is an acknowledgment number in network byte order.
#[inline(always)]
pub const fn syn_ack_index(ack: u32) -> u32 {
    SYN_ACKS + (ack & 0xffff)
}

/// Returns the stored form of an acknowledgment number. Its lowest bit is always set, which tells an entry from an empty word. The
/// word's index already holds that bit of the number.
#[inline(always)]
pub const fn expected_ack(ack: u32) -> u32 {
    ack | 1
}

/// A tag of an address, and the times of the first and the last datagram to it, in this order from the highest bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Served(pub u64);

impl Served {
    /// Times are in units of 2^28 ns of CLOCK_MONOTONIC. They wrap after 78 hours.
    pub const TIME_SHIFT: u32 = 28;
    const TIME: u64 = (1 << 20) - 1;
    const TAG_SHIFT: u32 = 41;
    const FIRST_TIME_SHIFT: u32 = 20;
    /// An hour and ten minutes.
    const LIFETIME: u64 = 15_646;
    /// The first time of an entry is never older than twice this, and the start of a flood must not be older than this.
    pub const MAX_FLOOD: u64 = 1 << 17;
    /// The answers to a flood replace each other, because an entry of at most this age is replaced before an older one.
    const YOUNG: u64 = 64;

    /// Returns the index of the first of the address's words. `peer` has the bits of its `FlowKey`.
    #[inline(always)]
    pub const fn index(peer: u64) -> u32 {
        // The low 23 bits of the key form the tag, so the bits above them select the bucket.
        SERVED + (peer >> 23) as u32 % SERVED_BUCKETS * SERVED_WAYS
    }

    /// Whether this is the entry of `peer`, and has not expired.
    #[inline(always)]
    pub const fn is_of(self, peer: u64, now: u64) -> bool {
        self.has_tag_of(peer) && self.idle(now) < Served::LIFETIME
    }

    #[inline(always)]
    pub const fn has_tag_of(self, peer: u64) -> bool {
        (self.0 ^ peer << Served::TAG_SHIFT) >> Served::TAG_SHIFT == 0
    }

    /// Whether the node first sent to the address before this time.
    #[inline(always)]
    pub const fn is_older_than(self, time: u64) -> bool {
        let first = self.0 >> Served::FIRST_TIME_SHIFT;
        // Times wrap around, so a difference in the lower half of their range counts as positive.
        time.wrapping_sub(first + 1) & Served::TIME < Served::TIME / 2
    }

    /// Ranks the words of a bucket. A datagram to `peer` overwrites the highest: the peer's own word, or else a free one, or else a
    /// young one, or else the one that has been idle for longest.
    #[inline(always)]
    pub const fn fitness(self, peer: u64, now: u64) -> u64 {
        match self.idle(now) {
            _ if self.is_of(peer, now) => Served::LIFETIME + 2,
            idle if idle >= Served::LIFETIME || self.0 == 0 => Served::LIFETIME + 1,
            _ if self.age(now) <= Served::YOUNG => Served::LIFETIME,
            idle => idle,
        }
    }

    /// Returns the word after a datagram to `peer`.
    #[inline(always)]
    #[must_use]
    pub const fn after(self, peer: u64, now: u64) -> Served {
        // Ages count from `now + 1`, so a new entry has the age 1.
        let age = if self.is_of(peer, now) { self.age(now) } else { 1 };
        let capped_age = if age < 2 * Served::MAX_FLOOD { age } else { 2 * Served::MAX_FLOOD };
        let first = (now + 1).wrapping_sub(capped_age);
        Served(
            peer << Served::TAG_SHIFT
                | (first & Served::TIME) << Served::FIRST_TIME_SHIFT
                | now & Served::TIME,
        )
    }

    /// Returns the time since the last datagram. Like the age, it counts from one unit ahead, because another CPU may have read its
    /// clock later.
    #[inline(always)]
    const fn idle(self, now: u64) -> u64 {
        (now + 1).wrapping_sub(self.0) & Served::TIME
    }

    /// Returns the time since the first datagram.
    #[inline(always)]
    const fn age(self, now: u64) -> u64 {
        (now + 1).wrapping_sub(self.0 >> Served::FIRST_TIME_SHIFT) & Served::TIME
    }
}

#[cfg(test)]
mod tests {
    use super::Served;

    const HOUR: u64 = 3_600_000_000_000 >> Served::TIME_SHIFT;

    #[test]
    fn an_hourly_client_stays_a_regular_for_weeks() {
        let mut entry = Served(0).after(7, 0);
        for now in (1..1_000).map(|hour| hour * HOUR) {
            assert!(entry.is_of(7, now) && entry.is_older_than(now - 100) && !entry.is_of(7, now + HOUR));
            entry = entry.after(7, now);
        }
    }

    #[test]
    fn the_answers_to_a_flood_replace_each_other_and_are_no_regulars() {
        let mut bucket = [1, 2, 3, 4].map(|peer| Served(0).after(peer, peer));
        for (peer, now) in (100..200).zip(1_000..) {
            let word = bucket.iter_mut().max_by_key(|word| word.fitness(peer, now)).unwrap();
            *word = word.after(peer, now);
            assert!(!word.is_older_than(1_000));
        }
        assert!((2..=4).all(|peer| bucket[peer as usize - 1].is_of(peer, 1_100)));
    }
}
