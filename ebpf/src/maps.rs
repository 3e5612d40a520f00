//! Defines the program's maps. The loader sizes the tables from the plan. A map that outlives the program also needs an entry in
//! `ebpf/abi/src/shared_map.rs`.

use aya_ebpf::btf_maps::{Array, ArrayOfMaps, HashMap, LpmTrie, LruHashMap, PerCpuArray, RingBuf, XskMap};
use aya_ebpf::macros::btf_map;
use sluice_abi::{
    ARMED_BUCKETS, Address, ArmedRules, Bit, Bound32, Bound64, Bound128, Bucket, BucketGroup, Budget,
    CLIENT_BUCKETS, Claim, ClientEnd, ControlPeer, Counter, Entry, FAILSAFE_BUCKETS, FLOW_BUCKETS,
    FlowBucket, FullAt, INCOMING_BUCKETS, LIMIT_BUCKETS, LIMIT_GROUPS, LIMIT_REGIONS, LOG_BUCKETS, Limit,
    LogBucket, MAX_CLAIMS, MAX_CONNECTIONS, MAX_EXEMPTIONS, MAX_FRAGMENTED, MAX_NODE_SET, MAX_PROBES,
    MAX_SLOTS, MAX_SOCKETS, MAX_TARGETS, MAX_VIP_SYNS, Mark, Node, NodeAddress, PEER_BUCKETS, Pattern,
    ProbeKey, RETRY_SLOTS, RecordV4, RecordV6, Redirect, Row, SAMPLE_RING, SEGMENT_BUCKETS, SENDER_BUCKETS,
    SET_BLOCK, SET_PLACES, STAGED_OFFSET, STATS, SUMMARY_WORDS, Sample, TRICKLE_BUCKETS, TRUSTED_SLOTS,
    TapState, TargetKey, Trace, TrustedSource, ban, clients, defence_word, handshake, reply, search, strays,
    table,
};

use crate::table::Table;

const SHARED_COUNTERS: usize = STAGED_OFFSET as usize;
const SHARED_STATS: usize = 2 * STATS as usize;
const SHARED_BUCKETS: usize = 2 * FAILSAFE_BUCKETS as usize;
const SHARED_TOKENS: usize = (LIMIT_REGIONS * LIMIT_BUCKETS) as usize;
const SHARED_SLOTS: usize = MAX_SLOTS as usize;
const NODE_SET: usize = MAX_NODE_SET as usize;
/// The kernel allocates elements on insertion. Lookups cost the same.
const BPF_F_NO_PREALLOC: usize = 1;
const BPF_F_MMAPABLE: usize = 1 << 10;

/// Declares the plan's tables, which share one map.
macro_rules! tables {
    ($($name:ident: $element:ty),* $(,)?) => { $(
        pub const $name: Table<$element, { table::$name }> = Table::new();
    )* };
}

tables! {
    ENTRIES: Entry,
    ROWS: Row,
    DIRECT: u32,
    SRC4: Bound32,
    DST4: Bound32,
    SRC6: Bound128,
    DST6: Bound128,
    SPORT: u32,
    DPORT: u32,
    ICMP: Bound32,
    LENGTH: Bound32,
    OUTER_VLAN: Bound32,
    INNER_VLAN: Bound32,
    ETHER_TYPE: Bound32,
    SOURCE_MAC: Bound64,
    DESTINATION_MAC: Bound64,
    BITS: Bit,
    RANKS: u32,
    NODES: Node,
    CHILDREN: u32,
    RECORDS4: RecordV4,
    RECORDS6: RecordV6,
    SOURCE_TRIE: u32,
    DESTINATION_TRIE: u32,
}

#[btf_map]
pub static PATTERNS: Array<Pattern, 1> = Array::new();

/// The blocks of one family of an address set. The loader sets the real size and flags.
pub type SetBlocks = Array<[u64; SET_BLOCK / size_of::<u64>()], 1>;
/// The address sets of the node.
#[btf_map]
pub static SETS: ArrayOfMaps<SetBlocks, { 2 * SET_PLACES as usize }> = ArrayOfMaps::new();
/// The front of each IPv4 set, at the same index. The loader sets the size of its one value.
#[btf_map]
pub static SET_FRONTS: ArrayOfMaps<Array<u64, 1>, { 2 * SET_PLACES as usize }> = ArrayOfMaps::new();
#[btf_map]
pub static LARGE_FRONTS: ArrayOfMaps<Array<u64, 1>, { 2 * SET_PLACES as usize }> = ArrayOfMaps::new();

#[btf_map]
pub static LIMITS: Array<Limit, 1> = Array::new();
/// The bucket region of each limit. The node allocates regions, so they are not part of the plan.
#[btf_map]
pub static REGIONS: Array<u32, 1> = Array::new();
#[btf_map]
pub static TOKENS: Array<FullAt, SHARED_TOKENS> = Array::new();
pub type LimitTable = Array<BucketGroup, { LIMIT_GROUPS as usize }>;
/// The table of each region whose rule has keys.
#[btf_map]
pub static LIMIT_TABLES: ArrayOfMaps<LimitTable, { LIMIT_REGIONS as usize }> = ArrayOfMaps::new();
#[btf_map]
pub static BANS: Array<ban::BanGroup, { ban::GROUPS as usize }> = Array::new();

#[btf_map]
pub static MARKS: Array<Mark, 1> = Array::new();

#[btf_map]
pub static REDIRECTS: Array<Redirect, 1> = Array::new();
/// The node's redirect targets and AF_XDP sockets.
#[btf_map]
pub static TARGETS: HashMap<TargetKey, u32, { MAX_TARGETS as usize }, BPF_F_NO_PREALLOC> = HashMap::new();
#[btf_map]
pub static SOCKETS: XskMap<{ MAX_SOCKETS as usize }> = XskMap::new();

#[btf_map]
pub static COUNTERS: PerCpuArray<Counter, SHARED_COUNTERS> = PerCpuArray::new();
#[btf_map(name = "STATS")]
pub static STATISTICS: PerCpuArray<u64, SHARED_STATS> = PerCpuArray::new();
#[btf_map]
pub static TRACE: Array<Trace, 1> = Array::new();

/// The packet tap: its ring, its state on each CPU, and the drop stream's token buckets for slots and senders.
#[btf_map]
pub static SAMPLES: RingBuf<Sample, { SAMPLE_RING as usize }> = RingBuf::new();
#[btf_map]
pub static TAP: PerCpuArray<TapState, 1> = PerCpuArray::new();
#[btf_map]
pub static SAMPLE_TOKENS: Array<FullAt, SHARED_SLOTS> = Array::new();
#[btf_map]
pub static SENDER_TOKENS: Array<FullAt, { SENDER_BUCKETS as usize }> = Array::new();

#[btf_map]
pub static FLOWS: Array<FlowBucket, { (FLOW_BUCKETS + PEER_BUCKETS) as usize }, BPF_F_MMAPABLE> =
    Array::new();
#[btf_map]
pub static FLOW_SUMMARY: Array<u64, { SUMMARY_WORDS as usize }> = Array::new();
#[btf_map]
pub static INCOMING_FLOWS: Array<FlowBucket, { INCOMING_BUCKETS as usize }, BPF_F_MMAPABLE> = Array::new();
/// The token bucket of each mitigation's trickle.
#[btf_map]
pub static TRICKLE: Array<FullAt, { TRICKLE_BUCKETS as usize }> = Array::new();

#[btf_map]
pub static DEFENCE: Array<u64, { defence_word::COUNT as usize }> = Array::new();
#[btf_map]
pub static RETRIES: Array<u64, { RETRY_SLOTS as usize }> = Array::new();
#[btf_map]
pub static TRUSTED: Array<TrustedSource, { TRUSTED_SLOTS as usize }> = Array::new();
#[btf_map]
pub static REPLY_TOKENS: Array<reply::Tokens, 1> = Array::new();
#[btf_map]
pub static CLIENT_TOKENS: Array<FullAt, { CLIENT_BUCKETS as usize }> = Array::new();
#[btf_map]
pub static REPLIES: Array<reply::Row, { reply::ROWS as usize }> = Array::new();
#[btf_map]
pub static BUDGETS: Array<FullAt, { Budget::BUCKETS as usize }> = Array::new();
#[btf_map]
pub static ATTEMPTS: Array<LogBucket, { (LOG_BUCKETS + SEGMENT_BUCKETS) as usize }, BPF_F_MMAPABLE> =
    Array::new();

#[btf_map]
pub static PROOFS: Array<u64, { sluice_abi::proof::WORDS as usize }> = Array::new();
#[btf_map]
pub static ARMED: Array<ArmedRules, 1> = Array::new();
#[btf_map]
pub static ARMED_INDEX: Array<sluice_abi::armed_index::ArmedIndex, 1> = Array::new();
#[btf_map]
pub static ARMED_TOKENS: Array<FullAt, { ARMED_BUCKETS as usize }> = Array::new();
#[btf_map]
pub static USAGE: Array<u64, { sluice_abi::limiter::WORDS as usize }> = Array::new();
/// Its keys are `sluice_abi::Exemption`.
#[btf_map]
pub static EXEMPTIONS: LpmTrie<[u8; 20], u8, { MAX_EXEMPTIONS as usize }> = LpmTrie::new();

/// The counters of the tracepoint programs, which share no map with the packet program.
#[btf_map]
pub static EXCEPTIONS: PerCpuArray<u64, { sluice_abi::EXCEPTIONS as usize }> = PerCpuArray::new();

#[btf_map]
pub static NODE_ADDRS: HashMap<NodeAddress, u8, NODE_SET, BPF_F_NO_PREALLOC> = HashMap::new();
#[btf_map]
pub static PEERS: HashMap<ControlPeer, u8, NODE_SET, BPF_F_NO_PREALLOC> = HashMap::new();
#[btf_map]
pub static PEER_PORTS: Array<u64, 1> = Array::new();
#[btf_map]
pub static BUCKETS: Array<Bucket, SHARED_BUCKETS> = Array::new();

/// The one value of a balancer image. The loader sets its size.
pub type ImageMap = Array<u64, 1>;
#[btf_map]
pub static IMAGE: ArrayOfMaps<ImageMap, 1> = ArrayOfMaps::new();
/// The marks of searches. Each program has its own, as it has its own image.
#[btf_map]
pub static SEARCHES: Array<u64, { search::MARKS as usize }> = Array::new();
/// Fingerprints of the connections in unsettled ring slots.
#[btf_map]
pub static CONNECTIONS: LruHashMap<u64, u8, { MAX_CONNECTIONS as usize }> = LruHashMap::new();
/// The fingerprints of connections that are opening or closing. A SYN flood fills only these.
#[btf_map]
pub static HANDSHAKES: Array<handshake::Group, { handshake::GROUPS as usize }> = Array::new();
/// The segments that must not cause a reset, by acknowledgment number.
#[btf_map]
pub static CLAIMS: Array<Claim, { MAX_CLAIMS as usize }> = Array::new();
/// The times until which this node may have flows in ring slots that it does not own.
#[btf_map]
pub static STRAYS: Array<strays::Deadlines, 1> = Array::new();
/// The clients with affinity that this node has served.
#[btf_map]
pub static CLIENTS: Array<clients::Group, { clients::GROUPS as usize }> = Array::new();
/// The VIP of each recent SYN that was delivered to this node.
#[btf_map]
pub static VIP_SYNS: LruHashMap<ClientEnd, Address, { MAX_VIP_SYNS as usize }> = LruHashMap::new();
/// The ports of recent fragmented datagrams.
#[btf_map]
pub static FRAGMENTS: Array<u64, { MAX_FRAGMENTED as usize }> = Array::new();
#[btf_map]
pub static PROBES: HashMap<ProbeKey, u8, { MAX_PROBES as usize }, BPF_F_NO_PREALLOC> = HashMap::new();

/// The largest MSS of each VIP. Only the program `sluice_clamp` has this map.
#[cfg(not(feature = "tc"))]
#[btf_map]
pub static VIP_MSS: HashMap<[u64; 2], u32, { sluice_abi::MAX_SLOTS as usize }, BPF_F_NO_PREALLOC> =
    HashMap::new();
