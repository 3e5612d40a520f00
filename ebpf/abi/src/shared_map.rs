//! Declares each map that outlives a program and is shared by all programs of a node.
//!
//! The loader derives its pins, its checks of existing pins and the sizes of private copies from this list. A test compares the
//! list with the definitions in `ebpf/src/maps.rs`.

use crate::Address;
use crate::armed_index::ArmedIndex;
use crate::attempt_log::{LOG_BUCKETS, LogBucket, SEGMENT_BUCKETS};
use crate::count::{Counter, MAX_SLOTS, STATS, VERDICTS};
use crate::defence::{Budget, CLIENT_BUCKETS, TRUSTED_SLOTS, TrustedSource, defence_word};
use crate::failsafe::{Bucket, ControlPeer, FAILSAFE_BUCKETS, MAX_NODE_SET, NodeAddress};
use crate::flow::{FLOW_BUCKETS, FlowBucket, INCOMING_BUCKETS, PEER_BUCKETS, SUMMARY_WORDS, TRICKLE_BUCKETS};
use crate::handshake;
use crate::limit::{BucketGroup, FullAt, LIMIT_BUCKETS, LIMIT_GROUPS, LIMIT_REGIONS};
use crate::retry::RETRY_SLOTS;
use crate::sample::{SAMPLE_RING, SENDER_BUCKETS, Sampling, TapState};
use crate::set::{SET_BLOCK, SET_FRONT, SET_LARGE_FRONT, SET_PLACES};
use crate::standby::{ARMED_BUCKETS, ArmedRules, Exemption, MAX_EXEMPTIONS};
use crate::steering::{MAX_SOCKETS, MAX_TARGETS, TargetKey};
use crate::tunnel::{
    Claim, ClientEnd, MAX_CLAIMS, MAX_CONNECTIONS, MAX_FRAGMENTED, MAX_PROBES, MAX_VIP_SYNS, ProbeKey,
};
use crate::{ban, clients, limiter, proof, reply, strays};

macro_rules! shared_maps {
    ($($(#[$doc:meta])* $map:ident: $name:literal, $pin:literal, $pinning:ident, $shape:expr, $private:expr;)*) => {
        /// A map that programs share through a pin.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum SharedMap {
            $($(#[$doc])* $map,)*
        }

        impl SharedMap {
            pub const ALL: &[SharedMap] = &[$(SharedMap::$map),*];

            /// Returns the map's name in the object file.
            pub const fn name(self) -> &'static str {
                match self { $(SharedMap::$map => $name,)* }
            }

            /// Returns the file name of the pin. A change of the name or the shape loses the map's contents in an upgrade.
            pub const fn pin(self) -> &'static str {
                match self { $(SharedMap::$map => $pin,)* }
            }

            pub const fn pinning(self) -> Pinning {
                match self { $(SharedMap::$map => Pinning::$pinning,)* }
            }

            pub const fn shape(self) -> MapShape<'static> {
                match self { $(SharedMap::$map => $shape,)* }
            }

            pub const fn private_size(self) -> PrivateSize {
                use PrivateSize::*;
                match self { $(SharedMap::$map => $private,)* }
            }
        }
    };
}

shared_maps! {
    /// This is the largest counter array. The loader pins smaller ones beside it. Test runs count in a second half.
    Counters: "COUNTERS", "counters", Always, per_cpu::<Counter>(MAX_SLOTS * VERDICTS), PerSlot(2 * VERDICTS);
    Statistics: "STATS", "stats", Always, per_cpu::<u64>(2 * STATS), Full;
    NodeAddresses: "NODE_ADDRS", "node_addrs", Always, hash::<NodeAddress, u8>(MAX_NODE_SET), Full;
    Peers: "PEERS", "peers", Always, hash::<ControlPeer, u8>(MAX_NODE_SET), Full;
    PeerPorts: "PEER_PORTS", "peer_ports", Always, array::<u64>(1), Full;
    FailsafeBuckets: "BUCKETS", "buckets", Always, array::<Bucket>(2 * FAILSAFE_BUCKETS), Full;
    Tokens: "TOKENS", "tokens", Always, array::<FullAt>(LIMIT_REGIONS * LIMIT_BUCKETS), PerLimit(LIMIT_BUCKETS);
    LimitTables: "LIMIT_TABLES", "limit_tables", Always, of_maps(LIMIT_REGIONS, &LIMIT_TABLE), Full;
    Samples: "SAMPLES", "samples", Always, ring(SAMPLE_RING), Full;
    SampleTokens: "SAMPLE_TOKENS", "sample_tokens", Always, array::<FullAt>(MAX_SLOTS), PerSlot(1);
    SenderTokens: "SENDER_TOKENS", "sender_tokens", Always, array::<FullAt>(SENDER_BUCKETS), Full;
    Sampling: ".data.sampling", "sampling", Always, array::<Sampling>(1), Full;
    Tap: "TAP", "tap", Always, per_cpu::<TapState>(1), Full;
    Sets: "SETS", "sets", Always, of_maps(2 * SET_PLACES, &SET_BLOCKS), Full;
    SetFronts: "SET_FRONTS", "set_fronts", Always, of_maps(2 * SET_PLACES, &SET_FRONT_MAP), Full;
    SetLargeFronts: "LARGE_FRONTS", "set_large_fronts", Always, of_maps(2 * SET_PLACES, &SET_LARGE_FRONT_MAP), Full;
    Probes: "PROBES", "probes", Always, hash::<ProbeKey, u8>(MAX_PROBES), Entries(4096);
    Replies: "REPLIES", "replies", Always, array::<reply::Row>(reply::ROWS), Full;
    /// The balancer's own maps take about 16 MiB.
    Connections: "CONNECTIONS", "connections", OnDemand, lru::<u64, u8>(MAX_CONNECTIONS), Entries(4096);
    Handshakes: "HANDSHAKES", "handshake_groups", OnDemand, array::<handshake::Group>(handshake::GROUPS), Full;
    Claims: "CLAIMS", "claims", OnDemand, array::<Claim>(MAX_CLAIMS), Full;
    Fragments: "FRAGMENTS", "fragments", OnDemand, array::<u64>(MAX_FRAGMENTED), Full;
    Strays: "STRAYS", "strays", OnDemand, array::<strays::Deadlines>(1), Full;
    Clients: "CLIENTS", "clients", OnDemand, array::<clients::Group>(clients::GROUPS), Full;
    VipSyns: "VIP_SYNS", "vip_syns", OnDemand, lru::<ClientEnd, Address>(MAX_VIP_SYNS), Entries(4096);
    RedirectTargets: "TARGETS", "redirect_targets", OnDemand, hash::<TargetKey, u32>(MAX_TARGETS), Full;
    /// A kernel without AF_XDP cannot create this map.
    RedirectSockets: "SOCKETS", "redirect_sockets", OnDemand, sockets(MAX_SOCKETS), Full;
    Flows: "FLOWS", "flows", OnDemand, FLOW_TABLE, Full;
    FlowSummary: "FLOW_SUMMARY", "flow_summary", OnDemand, array::<u64>(SUMMARY_WORDS), Full;
    IncomingFlows: "INCOMING_FLOWS", "incoming_flows", OnDemand, INCOMING_FLOW_TABLE, Full;
    Trickle: "TRICKLE", "trickle", OnDemand, array::<FullAt>(TRICKLE_BUCKETS), Full;
    Defence: "DEFENCE", "defence", OnDemand, array::<u64>(defence_word::COUNT), Full;
    Retries: "RETRIES", "retries", OnDemand, array::<u64>(RETRY_SLOTS), Full;
    Trusted: "TRUSTED", "trusted", OnDemand, array::<TrustedSource>(TRUSTED_SLOTS), Full;
    ReplyTokens: "REPLY_TOKENS", "reply_tokens", OnDemand, array::<reply::Tokens>(1), Full;
    ClientTokens: "CLIENT_TOKENS", "client_tokens", OnDemand, array::<FullAt>(CLIENT_BUCKETS), Full;
    Budgets: "BUDGETS", "budgets", OnDemand, array::<FullAt>(Budget::BUCKETS), Full;
    Attempts: "ATTEMPTS", "attempts", OnDemand, ATTEMPT_LOG, Full;
    Proofs: "PROOFS", "proofs", OnDemand, array::<u64>(proof::WORDS), Full;
    Armed: "ARMED", "armed", OnDemand, array::<ArmedRules>(1), Full;
    ArmedIndex: "ARMED_INDEX", "armed_index", OnDemand, array::<ArmedIndex>(1), Full;
    ArmedTokens: "ARMED_TOKENS", "armed_tokens", OnDemand, array::<FullAt>(ARMED_BUCKETS), Full;
    Exemptions: "EXEMPTIONS", "exemptions", OnDemand, prefixes::<Exemption, u8>(MAX_EXEMPTIONS), Full;
    Usage: "USAGE", "usage", OnDemand, array::<u64>(limiter::WORDS), Full;
    Bans: "BANS", "bans", OnDemand, array::<ban::BanGroup>(ban::GROUPS), Full;
}

/// When the agent creates and pins a map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pinning {
    /// At startup.
    Always,
    /// When it loads the first program with a [`Feature`](crate::Feature) that lists the map.
    OnDemand,
}

/// The number of entries in a program that was loaded without pins, for tests or for `simulate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrivateSize {
    Full,
    Entries(u32),
    /// This many for each counter slot of the plan.
    PerSlot(u32),
    /// This many for each rate limit of the plan.
    PerLimit(u32),
}

/// The attributes with which the kernel creates a map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MapShape<'a> {
    /// A value of `enum bpf_map_type`.
    pub kind: u32,
    pub key: u32,
    pub value: u32,
    pub entries: u32,
    pub flags: u32,
    /// The shape of the maps in a map of maps.
    pub inner: Option<&'a MapShape<'a>>,
}

/// The blocks of an address set. `BPF_F_INNER_MAP` lets each set have its own number of them.
pub const SET_BLOCKS: MapShape<'static> =
    MapShape { flags: RDONLY_PROG | INNER_MAP, ..array::<[u8; SET_BLOCK]>(1) };

/// The front of an address set.
pub const SET_FRONT_MAP: MapShape<'static> = MapShape { flags: RDONLY_PROG, ..array::<[u8; SET_FRONT]>(1) };
pub const SET_LARGE_FRONT_MAP: MapShape<'static> =
    MapShape { value: SET_LARGE_FRONT as u32, ..SET_FRONT_MAP };

/// The buckets of a rate limit with keys. `BPF_F_MMAPABLE` aligns the groups with cache lines.
pub const LIMIT_TABLE: MapShape<'static> = MapShape { flags: MMAPABLE, ..array::<BucketGroup>(LIMIT_GROUPS) };

/// `BPF_F_MMAPABLE` aligns the buckets with cache lines.
const FLOW_TABLE: MapShape<'static> =
    MapShape { flags: MMAPABLE, ..array::<FlowBucket>(FLOW_BUCKETS + PEER_BUCKETS) };

const INCOMING_FLOW_TABLE: MapShape<'static> =
    MapShape { flags: MMAPABLE, ..array::<FlowBucket>(INCOMING_BUCKETS) };

const ATTEMPT_LOG: MapShape<'static> =
    MapShape { flags: MMAPABLE, ..array::<LogBucket>(LOG_BUCKETS + SEGMENT_BUCKETS) };

/// Values of the kernel's `enum bpf_map_type`.
mod map_type {
    pub const HASH: u32 = 1;
    pub const ARRAY: u32 = 2;
    pub const PERCPU_ARRAY: u32 = 6;
    pub const LRU_HASH: u32 = 9;
    pub const LPM_TRIE: u32 = 11;
    pub const ARRAY_OF_MAPS: u32 = 12;
    pub const XSKMAP: u32 = 17;
    pub const RINGBUF: u32 = 27;
}

/// The kernel's map flags `BPF_F_*`.
const NO_PREALLOC: u32 = 1;
const RDONLY_PROG: u32 = 1 << 7;
const MMAPABLE: u32 = 1 << 10;
const INNER_MAP: u32 = 1 << 12;

const fn shape<Key, Value>(kind: u32, entries: u32) -> MapShape<'static> {
    let key = size_of::<Key>() as u32;
    let value = size_of::<Value>() as u32;
    MapShape { kind, key, value, entries, flags: 0, inner: None }
}

const fn hash<Key, Value>(entries: u32) -> MapShape<'static> {
    MapShape { flags: NO_PREALLOC, ..shape::<Key, Value>(map_type::HASH, entries) }
}

const fn array<Value>(entries: u32) -> MapShape<'static> {
    shape::<u32, Value>(map_type::ARRAY, entries)
}

const fn per_cpu<Value>(entries: u32) -> MapShape<'static> {
    shape::<u32, Value>(map_type::PERCPU_ARRAY, entries)
}

const fn lru<Key, Value>(entries: u32) -> MapShape<'static> {
    shape::<Key, Value>(map_type::LRU_HASH, entries)
}

const fn prefixes<Key, Value>(entries: u32) -> MapShape<'static> {
    MapShape { flags: NO_PREALLOC, ..shape::<Key, Value>(map_type::LPM_TRIE, entries) }
}

const fn of_maps(entries: u32, inner: &'static MapShape<'static>) -> MapShape<'static> {
    MapShape { inner: Some(inner), ..shape::<u32, u32>(map_type::ARRAY_OF_MAPS, entries) }
}

const fn sockets(entries: u32) -> MapShape<'static> {
    shape::<u32, u32>(map_type::XSKMAP, entries)
}

const fn ring(bytes: u32) -> MapShape<'static> {
    shape::<(), ()>(map_type::RINGBUF, bytes)
}
