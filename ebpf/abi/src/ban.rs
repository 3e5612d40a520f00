//! The table of the sources that rate limits have banned. `docs/design/bans.md` explains its use.
//!
//! The hash of a source selects one group. Times are nanoseconds of CLOCK_MONOTONIC.

/// The table takes 672 KiB.
pub const GROUPS: u32 = 1 << 12;
pub const WAYS: usize = 4;
/// The rate limits that one plan can have.
pub const MAX_RULES: usize = crate::limit::LIMIT_REGIONS as usize / 2;
pub const SECOND: u64 = 1_000_000_000;

/// The settings of one rate limit. They are 0 if it bans nobody.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct BanRule {
    /// Identifies the rule in every plan that has it.
    pub id: u32,
    pub seconds: u32,
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Ban {
    /// The first address of the prefix. An IPv4 address is mapped to IPv6.
    pub source: [u64; 2],
    pub since: u64,
    /// The agent lifts a ban by writing 0.
    pub until: u64,
    /// A [`BanRule::id`].
    pub rule: u32,
    /// The seconds from the start of the ban to the source's last packet.
    pub persistence: u16,
    /// The destination port of the packet that began the ban.
    pub port: u16,
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct BanGroup {
    /// A part of each source's hash, or 0 for a free place. Other sources read only this word.
    pub fingerprints: [u16; WAYS],
    pub bans: [Ban; WAYS],
}

impl Ban {
    /// Returns the time at which the ban ends. A shorter time in the rule also shortens its running bans.
    #[inline(always)]
    pub fn end(&self, rule: BanRule) -> u64 {
        self.until.min(self.since + rule.seconds as u64 * SECOND)
    }

    /// Ranks the bans of a group, within 60 bits. A new ban replaces the lowest.
    ///
    /// A forger moves on to the next address, so its bans have no persistence. The newest of those goes first, which keeps older bans.
    #[inline(always)]
    pub fn retention(&self, now: u64) -> u64 {
        // The shift divides by 2^20 ns, which is about a millisecond.
        let age_ms = (now.saturating_sub(self.since) >> 20) as u32;
        // An ended ban ranks lowest. The others rank by their persistence, and then by their age.
        if self.until <= now { 0 } else { (self.persistence as u64 + 1) << 32 | age_ms as u64 }
    }
}
