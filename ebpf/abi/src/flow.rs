//! The flow table, which records the flows on which the node has sent. `docs/design/flow-table.md` explains its use.
//!
//! Only outgoing packets and the agent add to the table. A flow is the remote address, the protocol, and the two ports of TCP or UDP. The local
//! address is left out, because a CNI may translate it after the packet has been recorded.
//!
//! A second part of the table records each remote address that the node has sent UDP to, with the last destination port. It covers
//! later fragments, which have no ports, and tunnels such as VXLAN, whose two directions share only their destination port.
//!
//! If a later egress program may also translate the local port, each flow gets a second entry for its remote end: the remote address,
//! the protocol and the remote port. All flows to that end share the entry.

mod summary;

pub use summary::{SUMMARY_BATCH, SUMMARY_WORDS, SummaryPlace};

/// Buckets for flows. They take 16 MiB.
pub const FLOW_BUCKETS: u32 = 1 << 18;
/// Buckets for UDP peers. They follow those for flows, and take 4 MiB.
pub const PEER_BUCKETS: u32 = 1 << 16;
/// Buckets of the separate table of incoming flows, which outgoing filters read. They take 4 MiB.
pub const INCOMING_BUCKETS: u32 = 1 << 16;
pub const FLOW_WAYS: usize = 8;

/// The entries that one flow can use. They fill one cache line.
pub type FlowBucket = [u64; FLOW_WAYS];

/// The table counts time in units of 2^30 ns, which this module calls seconds.
pub const FLOW_TIME_SHIFT: u32 = 30;

/// The lowest port to which Cilium masquerades by default. For `allowEstablished`, the entry of a remote end opens no UDP port below it.
pub const FIRST_TRANSLATED_PORT: u16 = 32_768;

/// Packets per second that each mitigation lets through on a node, so that the node's reaction to them can be seen.
pub const TRICKLE_PER_SECOND: u64 = 50;
/// One token bucket for each filter of a node.
pub const TRICKLE_BUCKETS: u32 = 64;

const KEY_BITS: u32 = 40;
const TAG_BITS: u32 = KEY_BITS - FLOW_BUCKETS.ilog2();
const TAG_SHIFT: u32 = u64::BITS - TAG_BITS;
/// Set while only incoming packets keep the entry alive.
const ONE_SIDED: u64 = 1 << 40;
const PORT_SHIFT: u32 = 24;
const TIME_SHIFT: u32 = 4;
const TIME_BITS: u32 = 20;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;
const STATE_MASK: u64 = 7;
/// Another CPU may have written an entry after the reader read its clock.
const CLOCK_SLACK: u64 = 2;
/// A time that is at most this many seconds ahead counts as a later time, and not as one that has wrapped around.
const MAX_SECONDS_AHEAD: u64 = 64;

/// The states of a flow, by the packets that the node has sent on it.
pub mod flow_state {
    pub const EMPTY: u64 = 0;
    /// A RST or an ICMP error.
    pub const REJECTED: u64 = 1;
    /// No packet of its own. The node has forwarded the flow to another host, whose answers may take another way.
    pub const FORWARDED: u64 = 2;
    /// A SYN-ACK. The source may be forged.
    pub const ACKNOWLEDGED: u64 = 3;
    /// A SYN, or datagrams within one second. They may be a request, or the answer to a forged source.
    pub const SENT: u64 = 4;
    /// Datagrams in different seconds.
    pub const CONVERSING: u64 = 5;
    /// TCP segments after the handshake, or a SYN-ACK that the client has acknowledged.
    pub const CONNECTED: u64 = 6;
    /// A FIN or a RST after the handshake.
    pub const CLOSING: u64 = 7;
    /// A flag beside the state: the last datagram was a DNS answer with the code NXDOMAIN.
    pub const NO_SUCH_NAME: u64 = 8;
    /// The same flag beside [`FORWARDED`]: the last packet was a SYN, so the client has not completed its handshake.
    pub const HALF_OPEN: u64 = 8;
    /// The same flag beside [`REJECTED`]: the agent has found that the filters would not have let the flow begin.
    pub const REFUSED: u64 = 8;
    /// Another flag: in the entry's second, the node has sent a full datagram, as it does during a download.
    pub const DOWNLOAD: u64 = 1 << 41;
}

use flow_state::{
    ACKNOWLEDGED, CLOSING, CONNECTED, CONVERSING, DOWNLOAD, EMPTY, FORWARDED, REFUSED, REJECTED, SENT,
};

/// The binary logarithm of each state's lifetime in seconds, four bits each. A connection outlives TCP's default keepalive interval.
const LIFETIMES: u64 = 3 << (4 * REJECTED)
    | 5 << (4 * FORWARDED)
    | 5 << (4 * ACKNOWLEDGED)
    | 5 << (4 * SENT)
    | 9 << (4 * CONVERSING)
    | 13 << (4 * CONNECTED)
    | 7 << (4 * CLOSING);
/// An entry is renewed once it has fewer seconds left than this. A new entry must keep its time for a few seconds, so that a second
/// datagram makes it `CONVERSING`.
const RENEW_BELOW_SECONDS: u64 = 27;
/// The load balancer stops finding a closing connection this many seconds after the node's last segment, because clients reuse ports.
const CLOSING_CLAIM_SECONDS: u64 = 8;
/// The ranks of [`FlowEntry::retention`] are this far apart.
const RANK: u64 = 1 << 14;
/// A rejection may replace only entries whose retention is below this.
pub const REJECTION_REPLACES: u64 = 2 * RANK;

/// Flags in the last argument of the program's function `is_wanted_flow`. The low eight bits hold the protocol.
pub mod flow_request {
    pub const PROTOCOL_MASK: u32 = 0xff;
    /// The TCP flags begin at this bit.
    pub const TCP_FLAGS_SHIFT: u32 = 8;
    pub const SYN: u32 = 0x02 << TCP_FLAGS_SHIFT;
    pub const ACK: u32 = 0x10 << TCP_FLAGS_SHIFT;
    pub const LATER_FRAGMENT: u32 = 1 << 16;
    /// A flow that the node has forwarded counts as wanted.
    pub const OR_FORWARDED: u32 = 1 << 17;
    /// The rule admits retries. Only the fast path reads this flag.
    pub const ADMITS_RETRIES: u32 = 1 << 18;
    /// A flow with the flag [`DOWNLOAD`](super::flow_state::DOWNLOAD) does not count as wanted.
    pub const NO_DOWNLOAD: u32 = 1 << 19;
}

/// The keyed hash of a flow or a peer. It selects a bucket, and a tag within the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowKey(u64);

impl FlowKey {
    #[inline(always)]
    pub const fn from_hash(hash: u64) -> FlowKey {
        FlowKey(hash >> (u64::BITS - KEY_BITS))
    }

    /// The inverse of [`FlowKey::from_hash`].
    #[inline(always)]
    pub const fn to_hash(self) -> u64 {
        self.0 << (u64::BITS - KEY_BITS)
    }

    #[inline(always)]
    pub const fn flow_bucket(self) -> u32 {
        (self.0 >> TAG_BITS) as u32
    }

    #[inline(always)]
    pub const fn peer_bucket(self) -> u32 {
        FLOW_BUCKETS + (self.0 >> (KEY_BITS - PEER_BUCKETS.ilog2())) as u32
    }

    #[inline(always)]
    pub const fn incoming_bucket(self) -> u32 {
        (self.0 >> (KEY_BITS - INCOMING_BUCKETS.ilog2())) as u32
    }

    #[inline(always)]
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// Returns an entry with this key's tag and nothing else.
    #[inline(always)]
    pub const fn tag(self) -> FlowEntry {
        FlowEntry(self.0 << TAG_SHIFT)
    }
}

/// A tag, a port, the time of the last packet and a [`flow_state`]. They share one word, so that CPUs need no lock. The port is the
/// local one for a flow, and the remote one for a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowEntry(pub u64);

impl FlowEntry {
    #[inline(always)]
    pub const fn new(key: FlowKey, port: u16, now: u64, state: u64) -> FlowEntry {
        FlowEntry(key.tag().0 | (port as u64) << PORT_SHIFT | (now & TIME_MASK) << TIME_SHIFT | state)
    }

    /// Returns an entry that wants no packet, and that lasts until the node sends a SYN, a SYN-ACK or a datagram on the flow.
    pub const fn refused(key: FlowKey) -> FlowEntry {
        FlowEntry(key.tag().0 | REJECTED | REFUSED)
    }

    #[inline(always)]
    pub const fn is_refused(self) -> bool {
        self.0 & (STATE_MASK | REFUSED) == REJECTED | REFUSED
    }

    #[inline(always)]
    pub const fn has_tag_of(self, other: FlowEntry) -> bool {
        (self.0 ^ other.0) >> TAG_SHIFT == 0
    }

    #[inline(always)]
    pub const fn port(self) -> u16 {
        (self.0 >> PORT_SHIFT) as u16
    }

    #[inline(always)]
    const fn time(self) -> u64 {
        self.0 >> TIME_SHIFT & TIME_MASK
    }

    #[inline(always)]
    pub const fn state(self) -> u64 {
        self.0 & STATE_MASK
    }

    #[inline(always)]
    pub const fn with_state(self, state: u64) -> FlowEntry {
        FlowEntry(self.0 & !STATE_MASK | state)
    }

    /// Returns the seconds until the entry expires.
    #[inline(always)]
    const fn remaining(self, now: u64) -> u64 {
        // The shift and the mask take the state's four bits from `LIFETIMES`.
        let lifetime: u64 = 1 << (LIFETIMES >> (4 * self.state()) & 15);
        lifetime.saturating_sub(self.age(now))
    }

    /// Returns the seconds since the last packet, plus [`CLOCK_SLACK`].
    #[inline(always)]
    const fn age(self, now: u64) -> u64 {
        (now + CLOCK_SLACK).wrapping_sub(self.time()) & TIME_MASK
    }

    /// Returns the state, or `EMPTY` if the entry has expired.
    #[inline(always)]
    pub const fn state_at(self, now: u64) -> u64 {
        if self.remaining(now) == 0 { EMPTY } else { self.state() }
    }

    /// Whether the node wants an incoming packet of this flow. `request` has [`flow_request`] flags.
    ///
    /// A packet with the SYN flag needs more than the node's SYN-ACK, because a forged source can repeat its SYN.
    #[inline(always)]
    pub const fn wants(self, request: u32, now: u64) -> bool {
        // The divisions move single flags to the lowest bit, which avoids branches. `FORWARDED` is one below `ACKNOWLEDGED`.
        let accepts_forwarded = (request / flow_request::OR_FORWARDED) & 1;
        let least_without_syn = ACKNOWLEDGED - accepts_forwarded as u64;
        let is_left_out = (self.0 / DOWNLOAD) & (request / flow_request::NO_DOWNLOAD) as u64 & 1 != 0;

        let state = self.state_at(now);
        let least_state = if request & flow_request::SYN != 0 { SENT } else { least_without_syn };
        state >= least_state && !is_left_out
    }

    /// Whether the flow belongs to this node, when a load balancer searches for it. `or_forwarded` also accepts a flow whose answers
    /// may leave from another host.
    #[inline(always)]
    pub const fn is_claimed(self, or_forwarded: bool, now: u64) -> bool {
        let age = self.age(now);
        match self.state_at(now) {
            EMPTY | REJECTED => false,
            FORWARDED => or_forwarded,
            CONVERSING => age < crate::strays::UDP_LIFETIME as u64,
            CLOSING => age < CLOSING_CLAIM_SECONDS + CLOCK_SLACK,
            _ => true,
        }
    }

    /// Whether the node has sent on the flow, but not in this second or the last.
    #[inline(always)]
    pub const fn is_ignored(self, now: u64) -> bool {
        let is_old = self.age(now) >= CLOCK_SLACK + 2;
        self.state_at(now) >= SENT && (is_old || self.0 & ONE_SIDED != 0)
    }

    /// Returns the entry with the current time if it would expire soon, or has expired. A stream that the node has
    /// requested with one datagram thus stays wanted while it lasts.
    #[inline(always)]
    pub const fn renewed(self, now: u64) -> Option<FlowEntry> {
        if self.remaining(now) >= RENEW_BELOW_SECONDS {
            return None;
        }
        Some(FlowEntry(self.0 & !(TIME_MASK << TIME_SHIFT) | (now & TIME_MASK) << TIME_SHIFT | ONE_SIDED))
    }

    /// Returns the flow's entry after an outgoing packet. `packet` is the entry that this packet would make on its own.
    ///
    /// The ports differ if several connections share the entry of a remote end. The port then becomes 0, so that none of them can
    /// close the entry for the others.
    #[inline(always)]
    pub const fn after(self, packet: FlowEntry) -> FlowEntry {
        if self.is_refused() && !matches!(packet.state(), ACKNOWLEDGED | SENT) {
            return self;
        }
        let is_shared = self.port() != packet.port();
        match (self.state_at(packet.time()), packet.state()) {
            (CONNECTED, CONNECTED) if is_shared => FlowEntry(packet.0 & !(0xffff << PORT_SHIFT)),
            (CONNECTED, _) if is_shared => self,
            (CLOSING, CONNECTED) if is_shared => packet,
            (CONNECTED, REJECTED) | (CLOSING, CONNECTED) => packet.with_state(CLOSING),
            // Forged packets can provoke rejections, so a rejection does not end a flow.
            (SENT | CONVERSING | CLOSING, REJECTED) => self,
            // The node's own packets say more about a flow than a forwarded packet does.
            (REJECTED | ACKNOWLEDGED.., FORWARDED) => self,
            (CONVERSING, SENT) => packet.with_state(CONVERSING),
            (SENT, SENT) if self.time() != packet.time() => packet.with_state(CONVERSING),
            _ => packet,
        }
    }

    /// Like [`FlowEntry::after`], for a packet in the table of incoming flows.
    ///
    /// Anybody can send a segment without a handshake. Its entry is `CLOSING`, which is short-lived and which no further segment promotes.
    #[inline(always)]
    pub const fn after_incoming(self, packet: FlowEntry) -> FlowEntry {
        let has_handshake = matches!(self.state_at(packet.time()), ACKNOWLEDGED..=CONNECTED);
        if packet.state() == CONNECTED && !has_handshake {
            packet.with_state(CLOSING)
        } else {
            self.after(packet)
        }
    }

    /// Ranks the entries of a bucket. The new entry replaces the lowest.
    ///
    /// The answers to a flood come from the attacked port or are SYN-ACKs, so they replace each other before any other flow.
    #[inline(always)]
    pub const fn retention(self, new: FlowEntry) -> u64 {
        let rank = match self.state_at(new.time()) {
            _ if self.is_refused() => 4,
            EMPTY => return 0,
            REJECTED => 1,
            SENT if self.port() != new.port() => 3,
            FORWARDED | ACKNOWLEDGED | SENT | CLOSING => 2,
            _ => 4,
        };
        rank * RANK + self.remaining(new.time())
    }
}

/// The node's reaction to a sampled packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// The node had sent on the flow before the packet arrived.
    Wanted,
    /// The node had sent on the flow, but not for a second or two.
    Ignored,
    /// The node had sent on the flow, and sends full datagrams on it.
    Downloading,
    /// The packet began a connection or a conversation.
    Accepted,
    /// The node answered once.
    Answered,
    /// The node answered that the DNS name does not exist.
    NoSuchName,
    Unanswered,
    Rejected,
}

/// The flow of a sampled packet, as the program leaves it in [`Sample::time`](crate::Sample::time).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SampledFlow(u64);

impl SampledFlow {
    /// No time of the drop stream has this bit.
    const PRESENT: u64 = 1 << 63;
    const WANTED: u64 = 1 << 62;
    const DECAPSULATED: u64 = 1 << 61;
    const TRICKLED: u64 = 1 << 60;

    #[inline(always)]
    pub const fn new(key: FlowKey, now: u64, was_wanted: bool, was_decapsulated: bool) -> SampledFlow {
        // The products avoid branches in the kernel program.
        let flags = was_wanted as u64 * Self::WANTED + was_decapsulated as u64 * Self::DECAPSULATED;
        SampledFlow(Self::PRESENT | flags | (now & TIME_MASK) << KEY_BITS | key.0)
    }

    #[inline(always)]
    #[must_use]
    pub const fn trickled(self, has_trickled: bool) -> SampledFlow {
        let trickled = if has_trickled { Self::TRICKLED } else { 0 };
        SampledFlow(self.0 | trickled)
    }

    /// Whether a rule would have dropped the packet, and let it through to see the node's reaction.
    pub const fn has_trickled(self) -> bool {
        self.0 & Self::TRICKLED != 0
    }

    #[inline(always)]
    pub const fn to_word(self) -> u64 {
        self.0
    }

    pub const fn from_word(word: u64) -> Option<SampledFlow> {
        if word & Self::PRESENT == 0 { None } else { Some(SampledFlow(word)) }
    }

    pub const fn key(self) -> FlowKey {
        FlowKey(self.0 & ((1 << KEY_BITS) - 1))
    }

    /// Returns the seconds from this time of the table until the packet's arrival, or 0 if the time is later.
    pub const fn seconds_since(self, time: u64) -> u64 {
        let seconds = (self.0 >> KEY_BITS).wrapping_sub(time) & TIME_MASK;
        if seconds > TIME_MASK - MAX_SECONDS_AHEAD { 0 } else { seconds }
    }

    pub const fn was_wanted(self) -> bool {
        self.0 & Self::WANTED != 0
    }

    /// Whether the packet came out of a load balancer's tunnel.
    pub const fn was_decapsulated(self) -> bool {
        self.0 & Self::DECAPSULATED != 0
    }

    /// Reads the reaction from the flow's bucket, `waited` seconds after the packet arrived. Returns `None` if the node has only
    /// forwarded the packet.
    pub fn reaction(self, bucket: &FlowBucket, waited: u64) -> Option<Reaction> {
        let now = (self.0 >> KEY_BITS & TIME_MASK) + waited;
        let entry =
            bucket.iter().map(|word| FlowEntry(*word)).find(|entry| entry.has_tag_of(self.key().tag()));
        let has_flag = |flag: u64| entry.is_some_and(|entry| entry.0 & flag != 0);

        if self.was_wanted() {
            if entry.is_some_and(|entry| entry.is_ignored(now)) {
                return Some(Reaction::Ignored);
            }
            return Some(if has_flag(DOWNLOAD) { Reaction::Downloading } else { Reaction::Wanted });
        }

        let reaction = match entry.map_or(EMPTY, |entry| entry.state_at(now)) {
            FORWARDED if has_flag(flow_state::HALF_OPEN) => Reaction::Answered,
            FORWARDED => return None,
            EMPTY => Reaction::Unanswered,
            REJECTED => Reaction::Rejected,
            _ if has_flag(flow_state::NO_SUCH_NAME) => Reaction::NoSuchName,
            ACKNOWLEDGED | SENT => Reaction::Answered,
            _ => Reaction::Accepted,
        };
        Some(reaction)
    }
}

#[cfg(test)]
mod tests;
