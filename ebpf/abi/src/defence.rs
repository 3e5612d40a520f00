//! The tables of the SYN challenge and of the match `connection`. `docs/design/defences.md` explains their use.

/// The slots of the table of trusted sources. Each holds one [`TrustedSource`]. They take 4 MiB.
pub const TRUSTED_SLOTS: u32 = 1 << 18;
/// Token buckets for the challenges to a /24 or a /48.
pub const NETWORK_BUCKETS: u32 = 1 << 18;
/// Token buckets for the new flows of one client. Only admitted packets are charged, so forged sources fill none. They take 512 KiB.
pub const CLIENT_BUCKETS: u32 = 1 << 16;

/// Packets of unknown flows that pass per second from an address to which the node has recently sent UDP.
pub const NEW_FLOWS_PER_PEER: u64 = 300;
/// The most SYNs that a trusted source may send per second, and the most that it can have in its allowance.
pub const SYNS_PER_TRUSTED_SOURCE: u64 = 200;
/// The allowance of a source that has just proved its address. A browser opens fewer connections at once.
pub const INITIAL_SYNS: u32 = 16;
/// A handshake earns more than its SYN has cost, so a NAT gateway keeps its allowance even if half of its handshakes fail.
pub const SYNS_PER_HANDSHAKE: u32 = 2;
/// The challenges and truncated answers that a /24 or a /48 may get per second.
pub const REPLIES_PER_NETWORK: u64 = 100;
/// A source stays trusted for this long after it has proved its address.
pub const TRUST_SECONDS: u32 = 300;

/// The words of the map `DEFENCE`.
pub mod defence_word {
    /// The agent sets it once the flow table has every open connection. Until then, no flow counts as unknown.
    pub const FLOWS_COMPLETE: u32 = 0;
    /// The interfaces that have the flow recorder, as bit `index % 64`. A packet that came in by one and leaves is forwarded.
    pub const RECORDED_INTERFACES: u32 = 1;
    /// The pin fixes the size of the map. Its last four words are unused.
    pub const COUNT: u32 = 6;
}

/// The budgets of the retry test. Each service has its own, and all services together have [`Budget::SERVICES_PER_NODE`] times as much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Budget {
    /// Admits the first retries.
    Retries,
    /// Admits senders that have had their retry, or that retry late or from another port.
    Repeats,
    /// Counts the attempts that are stored. A service that exceeds it is flooded.
    Attempts,
}

impl Budget {
    pub const COUNT: u32 = 3;
    /// A hash of the address, the protocol and the port selects one of this many rows of buckets.
    pub const SERVICE_ROWS: u32 = 1 << 12;
    /// The last two rows are the node's: one for challenged SYNs, and one for all other packets.
    pub const BUCKETS: u32 = (Budget::SERVICE_ROWS + 2) * Budget::COUNT;
    pub const SERVICES_PER_NODE: u64 = 4;

    #[inline(always)]
    pub const fn per_second(self) -> u64 {
        match self {
            Budget::Retries => 1_000,
            Budget::Repeats => 200,
            Budget::Attempts => 5_000,
        }
    }

    /// Returns the packets that a full bucket holds.
    #[inline(always)]
    pub const fn burst(self) -> u64 {
        match self {
            Budget::Retries | Budget::Repeats => 100,
            Budget::Attempts => 500,
        }
    }
}

/// A source that has answered a challenge or completed a handshake.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct TrustedSource {
    /// The high half has a hash of the address. Bits 1 to 31 have the time of the answer, in seconds. Bit 0 is set once the source has
    /// also repeated its SYN. A completed handshake sets both the time and bit 0.
    pub identity: u64,
    /// The SYNs that it may still send. The program caps this field and the next when it reads them, so any value is valid.
    pub allowance: u32,
    /// Its answers to challenges that no repeated SYN has followed yet.
    pub answers: u32,
}

/// The results of the fast path's steps.
pub mod defence_result {
    /// The rule does not apply. For the match `connection`, the flow is known.
    pub const KNOWN: u32 = 0;
    /// The rule applies.
    pub const UNKNOWN: u32 = 1;
    /// The packet may be admitted, which only the pipeline does. The function has changed nothing. The challenge's other results
    /// are XDP actions.
    pub const UNDECIDED: u32 = 2;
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
        for _ in 0..C {
            self.round();
        }
        self.0[0] ^= word;
        self
    }

    /// `tail` holds the last bytes of the message, at most seven. `length` counts all of its bytes.
    #[inline(always)]
    pub fn finish(self, tail: u64, length: u8) -> u64 {
        let mut state = self.with((length as u64) << 56 | tail);
        state.0[2] ^= 0xff;
        for _ in 0..D {
            state.round();
        }
        state.0[0] ^ state.0[1] ^ state.0[2] ^ state.0[3]
    }

    #[inline(always)]
    fn round(&mut self) {
        let [mut v0, mut v1, mut v2, mut v3] = self.0;

        v0 = v0.wrapping_add(v1);
        v2 = v2.wrapping_add(v3);
        v1 = v1.rotate_left(13) ^ v0;
        v3 = v3.rotate_left(16) ^ v2;

        v0 = v0.rotate_left(32).wrapping_add(v3);
        v2 = v2.wrapping_add(v1);
        v1 = v1.rotate_left(17) ^ v2;
        v2 = v2.rotate_left(32);
        v3 = v3.rotate_left(21) ^ v0;

        self.0 = [v0, v1, v2, v3];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn siphash_agrees_with_the_test_vector_of_its_paper() {
        let hash = SipHash::<2, 4>::new([0x0706_0504_0302_0100, 0x0f0e_0d0c_0b0a_0908]);
        assert_eq!(hash.with(0x0706_0504_0302_0100).finish(0x000e_0d0c_0b0a_0908, 15), 0xa129_ca61_49be_45e5);
    }
}
