//! Constants that specialise one loaded program. They are read-only data, so the verifier removes the code that they turn off.

use crate::ban::{self, BanRule};
use crate::classify::WORDS;
use crate::count::MAX_SLOTS;
use crate::failsafe::{FailsafePort, FailsafeSource, MAX_FAILSAFE_PORTS, MAX_FAILSAFE_SOURCES};
use crate::feature::{Feature, Origin};
use crate::large::{TREES, family, leaf};
use crate::set::MAX_SETS;
use crate::straight::{MAX_STRAIGHT, Straight};

/// The lookup parameters of a dimension.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Dimension {
    /// Number of intervals of a searched dimension, or 0 for a directly indexed one. `dimension::PAYLOADS`
    /// and the set dimensions give it another meaning.
    pub intervals: u32,
    /// Index of the first special row (`ABSENT`, `LATER`), or 0 if the dimension is unused.
    pub special: u32,
}

/// Index of each dimension in [`Config::dimensions`].
pub mod dimension {
    use crate::payload::{MAX_PATTERNS, PATTERNS_OF_GROUP};
    use crate::set::MAX_SETS;

    /// Directly indexed by `kind::of`; `DIRECT[DIRECT_KIND + kind]`.
    pub const KIND: usize = 0;
    /// Directly indexed by the upper-layer protocol, 256 = unknown or not IP; `DIRECT[DIRECT_PROTOCOL + protocol]`.
    pub const PROTOCOL: usize = 1;
    pub const SOURCE_V4: usize = 2;
    pub const DESTINATION_V4: usize = 3;
    pub const SOURCE_V6: usize = 4;
    pub const DESTINATION_V6: usize = 5;
    pub const SOURCE_PORT: usize = 6;
    pub const DESTINATION_PORT: usize = 7;
    /// Directly indexed by the flags byte; `DIRECT[DIRECT_TCP_FLAGS + flags]`.
    pub const TCP_FLAGS: usize = 8;
    /// Searched by `type << 8 | code`, plus 0x1_0000 for ICMPv6.
    pub const ICMP: usize = 9;
    /// Directly indexed by TTL or hop limit; `DIRECT[DIRECT_HOP_LIMIT + limit]`.
    pub const HOP_LIMIT: usize = 10;
    /// Directly indexed by DSCP and ECN, the byte that they share; `DIRECT[DIRECT_TRAFFIC_CLASS + class]`.
    pub const TRAFFIC_CLASS: usize = 11;
    /// Searched by the packet length that the IP header declares, including the header.
    pub const LENGTH: usize = 12;
    /// Searched by the id of the outer or only VLAN tag, or by `NO_VLAN` for an untagged frame.
    pub const OUTER_VLAN: usize = 13;
    /// Searched by the id of the second VLAN tag, or by `NO_VLAN`.
    pub const INNER_VLAN: usize = 14;
    /// Searched by the EtherType. The field is absent if the frame has an 802.3 length instead.
    pub const ETHER_TYPE: usize = 15;
    /// Searched by the address as a number of 48 bits ([`Bound64`](crate::Bound64)).
    pub const SOURCE_MAC: usize = 16;
    pub const DESTINATION_MAC: usize = 17;
    /// Directly indexed by the `ip_options` value of an IPv4 header; `DIRECT[DIRECT_IP_OPTIONS + options]`.
    pub const IP_OPTIONS: usize = 18;
    /// Directly indexed by the extension headers in an IPv6 packet, the bits of `extension_headers`;
    /// `DIRECT[DIRECT_EXTENSION_HEADERS + headers]`.
    pub const EXTENSION_HEADERS: usize = 19;
    /// The first of four payload dimensions. Dimension `PAYLOADS + g` is directly indexed by the match bits
    /// of the eight patterns in group `g`; `DIRECT[payload_group(g) + bits]`. Later fragments add
    /// `PAYLOAD_LATER`. The first dimension's [`Dimension::intervals`](super::Dimension::intervals) is the
    /// number of patterns.
    pub const PAYLOADS: usize = 20;
    pub const PAYLOAD_GROUPS: usize = MAX_PATTERNS / PATTERNS_OF_GROUP;
    /// The lookup returns the OR of several rows. [`Dimension::special`](super::Dimension::special) has the
    /// entries that use no set, and each set that contains the source adds `DIRECT[DIRECT_SOURCE_SETS +
    /// set]`. [`Dimension::intervals`](super::Dimension::intervals) is a bitmask of the sets in use. The
    /// elements of other sets are undefined.
    pub const SOURCE_SETS: usize = PAYLOADS + PAYLOAD_GROUPS;
    /// Like [`SOURCE_SETS`], for the destination.
    pub const DESTINATION_SETS: usize = SOURCE_SETS + 1;
    /// Directly indexed by whether the packet belongs to an established connection;
    /// `DIRECT[DIRECT_ESTABLISHED + 0 or 1]`.
    pub const ESTABLISHED: usize = DESTINATION_SETS + 1;
    pub const COUNT: usize = ESTABLISHED + 1;

    /// The first of the extended dimensions. Few policies use them, so a separate stage reads and looks up
    /// their fields.
    pub const FIRST_DETAIL: usize = HOP_LIMIT;

    /// Stands for "no tag" among VLAN ids.
    pub const NO_VLAN: u32 = 4096;

    /// Offsets in the directly indexed table, which ends after the last dimension in use.
    pub const DIRECT_KIND: u32 = 0;
    pub const DIRECT_PROTOCOL: u32 = DIRECT_KIND + 32;
    pub const DIRECT_TCP_FLAGS: u32 = DIRECT_PROTOCOL + 257;
    pub const DIRECT_HOP_LIMIT: u32 = DIRECT_TCP_FLAGS + 256;
    pub const DIRECT_TRAFFIC_CLASS: u32 = DIRECT_HOP_LIMIT + 256;
    pub const DIRECT_IP_OPTIONS: u32 = DIRECT_TRAFFIC_CLASS + 256;
    pub const DIRECT_EXTENSION_HEADERS: u32 = DIRECT_IP_OPTIONS + 257;
    pub const DIRECT_PAYLOADS: u32 = DIRECT_EXTENSION_HEADERS + 256;
    /// Offset of the elements for later fragments within a group.
    pub const PAYLOAD_LATER: u32 = 1 << PATTERNS_OF_GROUP;
    pub const DIRECT_SOURCE_SETS: u32 = payload_group(PAYLOAD_GROUPS);
    pub const DIRECT_DESTINATION_SETS: u32 = DIRECT_SOURCE_SETS + MAX_SETS as u32;
    pub const DIRECT_ESTABLISHED: u32 = DIRECT_DESTINATION_SETS + MAX_SETS as u32;
    pub const DIRECT_LEN: u32 = DIRECT_ESTABLISHED + 2;

    /// The first element of a group.
    #[inline(always)]
    pub const fn payload_group(group: usize) -> u32 {
        DIRECT_PAYLOADS + 2 * PAYLOAD_LATER * group as u32
    }
}

/// Bits of [`Config::features`] for the dimensions. [`Feature`] has those of the stages.
pub mod features {
    use super::dimension::{COUNT, FIRST_DETAIL, PAYLOADS as FIRST_PAYLOAD, SOURCE_SETS};

    /// Returns the bit of a dimension.
    pub const fn dimension(index: usize) -> u64 {
        1 << index
    }
    pub const DIMENSIONS: u64 = dimension(COUNT) - 1;
    /// All groups of payload patterns.
    pub const PAYLOADS: u64 = dimension(SOURCE_SETS) - dimension(FIRST_PAYLOAD);
    /// All dimensions from [`FIRST_DETAIL`] on.
    pub const DETAILS: u64 = dimension(COUNT) - dimension(FIRST_DETAIL);
}

/// A helper number that no kernel has. The loader replaces calls to it with the kfunc `bpf_xdp_metadata_rx_vlan_tag`, whose id
/// differs between kernels.
pub const RX_VLAN_TAG_CALL: i32 = 0x7f00_0001;

/// The program's read-only global `CONFIG`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Config {
    /// The dimensions in use, and the features of [`Origin::Plan`].
    pub features: u64,
    /// The features of [`Origin::Node`].
    pub node_features: u64,
    /// Seeds the hash of rate limits, so that a sender cannot predict collisions. All programs of a node use
    /// the same seed, because they share the buckets.
    pub limit_seed: u64,
    /// Secret multipliers for the four 32-bit words of an address, in rate limits and the flow table. They are derived from
    /// `limit_seed`.
    pub multipliers: [u64; 4],
    /// Nanoseconds between two increments of the kernel's `jiffies`, or 0 if that is unknown.
    pub tick_ns: u64,
    /// The entries below this number belong to mitigations, and spare wanted flows. It is 0 without [`Feature::FlowTable`].
    pub sparing_entries: u64,
    /// 1 if the counter array has [`COUNTER_SHARDS`](crate::COUNTER_SHARDS) copies, and 0 if it is per CPU.
    pub has_counter_shards: u64,
    /// Words of a row in use, 1..=WORDS.
    pub words: u32,
    /// Capacity of the counter array in slots, at most `MAX_SLOTS`.
    pub slots: u32,
    pub dimensions: [Dimension; crate::dimension::COUNT],
    /// Entries that apply on this interface: the agent sets the bits of the filters that select it.
    pub mask: [u64; WORDS],
    /// The capacity of the balancer image in bytes, a power of two, less one. 0 without an image.
    pub image_mask: u64,
    /// Ports of this node that failsafe keeps open; unused ones are zero.
    pub failsafe_ports: [FailsafePort; MAX_FAILSAFE_PORTS],
    /// Source restrictions of the failsafe ports. Unused elements come last.
    pub failsafe_sources: [FailsafeSource; MAX_FAILSAFE_SOURCES],
    /// The `failsafe_bit` of each failsafe port and of `PROTOCOL_PORTS`, so that one test excludes most
    /// packets.
    pub failsafe_filter: u64,
    /// The [`exempt`](crate::exempt) bits of the built-in exceptions that are turned off.
    pub failsafe_disabled: u64,
    /// The inlined rules. They are used only with [`Feature::Straight`].
    pub straight: [Straight; MAX_STRAIGHT],
    /// Failsafe packets per second of one source above which the rules apply again.
    pub failsafe_rate: u32,
    /// Size of each source's token bucket, in packets.
    pub failsafe_burst: u32,
    /// Number of leading words of a row whose bits are entries. The remaining words hold columns.
    pub wide_words: u32,
    /// Bitmask, by index, of the failsafe ports that are open to all sources.
    pub failsafe_open: u32,
    /// The same for the ports that are open only to the cluster and the administrators.
    pub failsafe_restricted: u32,
    /// Those of the restricted ports that are also open to the nodes' subnets.
    pub failsafe_subnet_ports: u32,
    /// The map slot of the set of those subnets.
    pub node_subnets: u32,
    /// The first entry of the block list, and the one after its last.
    pub block_entries: [u16; 2],
    /// The root of each tree, encoded like a node's child. A family's unused trees come last and are
    /// `leaf::EMPTY`.
    pub roots: [[u32; TREES]; family::COUNT],
    /// The map slot of each set of the plan; see [`crate::set_place`]. Each node allocates its own slots.
    pub set_places: [u32; MAX_SETS],
    /// The index mask of each [`table`](crate::table). Tables are padded with zeros to a power of two.
    pub last: [u32; crate::table::COUNT],
    /// The position of each table in their map, in bytes.
    pub table_offsets: [u32; crate::table::COUNT],
    /// The ban settings of each rate limit.
    pub bans: [BanRule; ban::MAX_RULES],
    /// The map slot of the set of the cluster and the administrators.
    pub never_banned: u64,
    /// The first entry of `allowEstablished`, or `u64::MAX`. If there is one, no such entry matches. Instead, this one passes an
    /// established packet that a later entry would not simply pass, so only those packets need the test.
    pub established_entry: u64,
}

impl Config {
    /// No entries, no failsafe, no balancer: everything passes.
    pub const EMPTY: Config = Config {
        features: 0,
        node_features: 0,
        limit_seed: 0,
        multipliers: [0; 4],
        tick_ns: 0,
        sparing_entries: 0,
        has_counter_shards: 0,
        words: 1,
        slots: MAX_SLOTS,
        dimensions: [Dimension { intervals: 0, special: 0 }; crate::dimension::COUNT],
        mask: [0; WORDS],
        image_mask: 0,
        failsafe_ports: [FailsafePort { port: 0, protocol: 0, reserved: 0 }; MAX_FAILSAFE_PORTS],
        failsafe_sources: [FailsafeSource { address: [0; 2], mask: [0; 2], family: 0, ports: 0 };
            MAX_FAILSAFE_SOURCES],
        failsafe_filter: 0,
        failsafe_disabled: 0,
        straight: [Straight {
            source: [0; 2],
            source_mask: [0; 2],
            destination: [0; 2],
            destination_mask: [0; 2],
            source_ports: [0; 2],
            destination_ports: [0; 2],
            tests: 0,
            protocol: 0,
            action: 0,
            entry: 0,
            slot: 0,
            source_sets: 0,
            destination_sets: 0,
        }; MAX_STRAIGHT],
        failsafe_rate: 0,
        failsafe_burst: 0,
        wide_words: 1,
        failsafe_open: 0,
        failsafe_restricted: 0,
        failsafe_subnet_ports: 0,
        node_subnets: 0,
        block_entries: [0; 2],
        roots: [[leaf::EMPTY; TREES]; family::COUNT],
        set_places: [0; MAX_SETS],
        last: [0; crate::table::COUNT],
        table_offsets: [0; crate::table::COUNT],
        bans: [BanRule { id: 0, seconds: 0 }; ban::MAX_RULES],
        never_banned: 0,
        established_entry: u64::MAX,
    };

    pub fn has(&self, feature: Feature) -> bool {
        let word = match feature.origin() {
            Origin::Plan => self.features,
            Origin::Node => self.node_features,
        };
        word & feature.bits() != 0
    }

    /// Yields the features that are on.
    pub fn enabled(&self) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(|feature| self.has(*feature))
    }

    /// Whether the plan has a bit that is neither a dimension nor a known feature.
    pub fn has_unknown_features(&self) -> bool {
        let plan_features = Feature::ALL.iter().filter(|feature| feature.origin() == Origin::Plan);
        let known_bits = plan_features.fold(features::DIMENSIONS, |bits, feature| bits | feature.bits());
        self.features & !known_bits != 0
    }
}

impl Default for Config {
    fn default() -> Self {
        Config::EMPTY
    }
}
