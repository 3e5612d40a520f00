//! The rules that an agent has armed from its own samples. `docs/design/standby.md` explains their use.

/// The rules that a node can have armed at one time. Each has one bit of [`ArmedRules::armed`].
pub const MAX_ARMED: usize = 64;
/// The most address sets that a rule exempts: those of `neverDrop`, and the cluster's.
pub const MAX_EXEMPT_SETS: usize = 17;
/// The prefixes that all rules together exempt.
pub const MAX_EXEMPTIONS: u32 = 128 * MAX_ARMED as u32;
/// Each rule has a token bucket for its trickle or its retries, and then one for its limit.
pub const ARMED_BUCKETS: u32 = 2 * MAX_ARMED as u32;

/// The one value of the map `ARMED`. The agent writes a rule before it sets the rule's bit.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct ArmedRules {
    /// One bit for each rule in use. While it is 0, the fast path reads nothing else.
    pub armed: u64,
    /// The program disarms all rules at this time, in nanoseconds of CLOCK_MONOTONIC. The agent keeps moving it.
    pub until: u64,
    /// One bit for each rule with [`armed_action::CAPACITY`]. These apply to the packets that the other rules admit.
    pub capacities: u64,
    pub rules: [ArmedRule; MAX_ARMED],
    /// One bit for each UDP port that has a receiver.
    pub open_ports: [u64; 1024],
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct ArmedRule {
    /// The target prefix, as the high and low half in host order. IPv4 is `::ffff:a.b.c.d`.
    pub destination: [u64; 2],
    pub destination_mask: [u64; 2],
    /// A packet matches if its [`packet_signature`] has this value under the mask.
    pub signature: u64,
    pub signature_mask: u64,
    /// The interfaces on which it applies, as bit `index % 64`.
    pub interfaces: u64,
    /// One bit for the node's index of each address set whose members it exempts.
    pub exempt_sets: u64,
    /// For [`armed_action::LIMIT`] and [`armed_action::CAPACITY`], the nanoseconds between two packets.
    pub interval: u32,
    /// For [`armed_action::CAPACITY`], both are the same for a single source, or 0 if it has no limit of its own. For
    /// [`armed_action::DROP_UNKNOWN`], the rule passes the IP packets whose length is at least the first and below the second.
    pub share_interval: u32,
    pub ceiling_interval: u32,
    /// The counter slot.
    pub slot: u32,
    pub action: u32,
    pub flags: u32,
}

/// Of several matching rules, the one with the highest action decides.
pub mod armed_action {
    pub const LIMIT: u32 = 1;
    pub const CHALLENGE: u32 = 2;
    /// Drop as with `connection: Unknown`, which admits retries.
    pub const DROP_UNKNOWN: u32 = 3;
    /// Drop as with `connection: Unrequested`.
    pub const DROP_UNREQUESTED: u32 = 4;
    /// Limit the new flows, or the packets of the class [`REQUEST`](super::packet_class::REQUEST).
    pub const CAPACITY: u32 = 5;
    /// For a traffic check: drop every packet. A SYN always gets a challenge, and any other packet ends its source's trust.
    ///
    /// The rules of a check have no trickle. They count their drops in their first bucket instead of their slot.
    pub const CHECK_DROP: u32 = 6;
    /// [`CHALLENGE`] for a traffic check.
    pub const CHECK_CHALLENGE: u32 = 7;
}

pub mod armed_flags {
    /// The rule does not match the ports in [`ArmedRules::open_ports`](super::ArmedRules::open_ports).
    pub const CLOSED_PORTS: u32 = 1;
    /// The rule does not match a packet whose two ports are equal, as they are between the peers of many protocols.
    pub const DIFFERENT_PORTS: u32 = 2;
    /// The map `EXEMPTIONS` has prefixes for the rule.
    pub const HAS_EXEMPTIONS: u32 = 4;
    /// The rule matches only the sources that are [listed](super::Exemption::listed) with port 0.
    pub const LISTED_SOURCES: u32 = 8;
    /// The rule matches only the listed destinations and ports. Each has its own token buckets.
    pub const LISTED_SERVICES: u32 = 1 << 4;
    pub const NO_TRICKLE: u32 = 1 << 5;
    /// The trickle is slow enough for the agent to stop it before it fills a server's slots.
    pub const SLOW_TRICKLE: u32 = 1 << 6;
    /// The rule passes the sources that the node has served before the flood, at its [`interval`](super::ArmedRule::interval).
    /// A capacity for new flows prefers those sources, and the flows that retry.
    pub const SPARES_REGULARS: u32 = 1 << 7;
    /// A DNS query gets a truncated answer instead of the retry test.
    pub const TRUNCATES: u32 = 1 << 8;
    /// The rule is a trial, which truncates only a sample of the queries.
    pub const PROBES: u32 = 1 << 9;
    /// The queries of stub resolvers pass a truncation. They ask for recursion and have no additional record.
    pub const PASSES_STUBS: u32 = 1 << 10;
    /// A truncation sends no answers, so that resolvers repeat their queries over UDP. It has no trickle, which frees this bit.
    pub const SILENT: u32 = SLOW_TRICKLE;
    /// A program runs in generic mode, where a reply inherits its request's checksum offload.
    pub const GENERIC: u32 = 1 << 11;
    /// The bits from this one on hold the start of the flood, as a time of [`Served`](crate::proof::Served).
    pub const BEGAN_SHIFT: u32 = 12;
}

/// The kinds of packet that a signature tells apart.
pub mod packet_class {
    pub const SYN: u8 = 1;
    pub const SYN_ACK: u8 = 2;
    /// Any other TCP segment.
    pub const SEGMENT: u8 = 3;
    pub const LATER_FRAGMENT: u8 = 4;
    pub const ECHO_REQUEST: u8 = 5;
    pub const OTHER: u8 = 6;
    /// A segment or a datagram that a capacity counts as a request. It has the bits of all other classes.
    pub const REQUEST: u8 = 7;

    #[inline(always)]
    pub const fn of_tcp(flags: u32) -> u8 {
        const FLAG_SYN: u32 = 0x02;
        const FLAGS_SYN_ACK: u32 = 0x12;
        const FLAGS_SYN_RST_ACK: u32 = 0x16;
        match flags & FLAGS_SYN_RST_ACK {
            FLAG_SYN => SYN,
            FLAGS_SYN_ACK => SYN_ACK,
            _ => SEGMENT,
        }
    }
}

/// Packs the fields that armed rules compare into one word. `family` is one of `kind::FAMILY_*`.
#[inline(always)]
pub const fn packet_signature(
    family: u8,
    class: u8,
    protocol: u8,
    source_port: u16,
    destination_port: u16,
) -> u64 {
    (family as u64) << 48
        | (class as u64) << 40
        | (protocol as u64) << 32
        | (source_port as u64) << 16
        | destination_port as u64
}

/// The key of the prefix trie `EXEMPTIONS`.
#[repr(C, align(8))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Exemption {
    /// Counts the bits of `rule` too.
    pub prefix_length: u32,
    /// The rule's position in [`ArmedRules::rules`].
    pub rule: u32,
    pub source: crate::Address,
}

impl Exemption {
    /// Returns the field `rule` of a key that adds its address and this port to a rule's list, instead of exempting the address.
    #[inline(always)]
    pub const fn listed(rule: u32, port: u16) -> u32 {
        // No rule's number has the bit `MAX_ARMED`, so that bit tells a listed key from an exemption.
        (port as u32) << 16 | MAX_ARMED as u32 | rule
    }
}
