//! The plain data that the kernel program and user space share: map elements, the constants that specialise a
//! program, counters. Integers are in host byte order unless a field says otherwise; every type is `repr(C)` without
//! implicit padding, so that its bytes can be hashed, written to a map and read back.
#![no_std]

pub mod armed_index;
mod attempt_log;
mod balance;
pub mod ban;
mod capture;
mod checks;
mod classify;
pub mod clients;
mod config;
mod count;
mod defence;
mod exception;
mod failsafe;
pub mod fast_path;
mod feature;
mod flow;
pub mod handover;
pub mod handshake;
mod headers;
mod large;
mod limit;
pub mod limiter;
mod mark;
pub mod outer_headers;
mod payload;
mod plan_rings;
pub mod proof;
pub mod reject;
pub mod reply;
mod retry;
mod sample;
pub mod search;
mod set;
pub mod shape;
mod shared_map;
mod standby;
mod steering;
mod straight;
pub mod strays;
pub mod table;
mod trace;
pub mod trie;
mod tunnel;

pub use attempt_log::{LOG_BUCKETS, LOG_WAYS, LogBucket, LogEntry, SEGMENT_BUCKETS};
pub use balance::{
    AddressEntry, AddressTable, HopState, IMAGE_SLACK, ImageHeader, MAX_BALANCERS, MAX_RING_SLOTS,
    MAX_SERVICES, NO_BACKEND, NextHop, Service, Slot, Target, role, target,
};
pub use capture::{
    CAPTURE_RING, CAPTURE_SLOT_WORDS, CaptureSettings, CapturedHeader, MAX_CAPTURE_RATE, MAX_SNAP_LENGTH,
    capture_count, capture_hook,
};
pub use checks::{MAX_CHECKED_RULES, packet_field};
pub use classify::{
    ABSENT, Bound32, Bound64, Bound128, DEFAULT_ENTRY, ESTABLISHED_ENTRY, Entry, EntryAction, LATER,
    MALFORMED_ENTRY, MAX_BITS, MAX_ENTRIES, Row, WORDS, entry_flags, kind,
};
pub use config::{Config, Dimension, RX_VLAN_TAG_CALL, dimension, features};
pub use count::{COUNTER_SHARDS, Counted, Counter, MAX_SLOTS, STAGED_OFFSET, STATS, Stat, VERDICTS};
pub use defence::{
    Budget, CLIENT_BUCKETS, INITIAL_SYNS, NETWORK_BUCKETS, NEW_FLOWS_PER_PEER, REPLIES_PER_NETWORK,
    SYNS_PER_HANDSHAKE, SYNS_PER_TRUSTED_SOURCE, SipHash, TRUST_SECONDS, TRUSTED_SLOTS, TrustedSource,
    defence_result, defence_word,
};
pub use exception::{
    ERRNOS, EXCEPTION_ACTIONS, EXCEPTION_FORWARD, EXCEPTION_REDIRECT, EXCEPTION_TRANSMIT, EXCEPTIONS,
};
pub use failsafe::{
    Bucket, ControlPeer, FAILSAFE_BUCKETS, FailsafePort, FailsafeSource, MAX_FAILSAFE_PORTS,
    MAX_FAILSAFE_SOURCES, MAX_NODE_SET, NodeAddress, PROTOCOL_PORTS, TOO_BIG_V4, TOO_BIG_V6, exempt,
    failsafe_bit,
};
pub use feature::{FastPathRole, Feature, Origin};
pub use flow::{
    FIRST_TRANSLATED_PORT, FLOW_BUCKETS, FLOW_TIME_SHIFT, FLOW_WAYS, FlowBucket, FlowEntry, FlowKey,
    INCOMING_BUCKETS, PEER_BUCKETS, REJECTION_REPLACES, Reaction, SUMMARY_BATCH, SUMMARY_WORDS, SampledFlow,
    SummaryPlace, TRICKLE_BUCKETS, TRICKLE_PER_SECOND, flow_request, flow_state,
};
pub use headers::{extension_headers, ip_options};
pub use large::{
    Bit, MAX_CHILDREN, MAX_DEPTH, MAX_LEAF, MAX_RECORDS, MAX_SLICES, NO_ENTRY, NO_FILTER, Node, Record,
    RecordV4, RecordV6, TREES, family, leaf, record_flags, word,
};
pub use limit::{
    BucketGroup, COST_DIGITS, FullAt, LIMIT_BUCKETS, LIMIT_GROUPS, LIMIT_REGIONS, LIMIT_WAYS, Limit,
    LimitKey, TaggedBucket, UNITS_PER_NS, limit_request,
};
pub use mark::{MARK_TAG, Mark, MarkMetadata};
pub use payload::{MAX_PATTERNS, PATTERN_BYTES, PATTERNS_OF_GROUP, Pattern, PatternLayer};
pub use plan_rings::{NO_TARGET, Vip, VipKey};
pub use retry::{RETRY_SLOTS, Retry, RetryStep, flow_rank};
pub use sample::{
    NO_SLOT, SAMPLE_BYTES, SAMPLE_RING, SAMPLING_MULTIPLIER, SENDER_BUCKETS, SENDERS_PER_SLOT, Sample,
    Sampling, SamplingRate, TapState, sample_origin, sampling_hash,
};
pub use set::{
    BucketV4, BucketV6, CUT_BUCKET, MAX_SETS, NO_FRONT, NOT_IN_FRONT, SET_BLOCK, SET_CELLS, SET_DEPTH,
    SET_FRONT, SET_LARGE_FRONT, SET_PLACES, SET_SEARCH_STEPS, SetHead, SetNode, set_place,
};
pub use shared_map::{
    LIMIT_TABLE, MapShape, Pinning, PrivateSize, SET_BLOCKS, SET_FRONT_MAP, SET_LARGE_FRONT_MAP, SharedMap,
};
pub use standby::{
    ARMED_BUCKETS, ArmedRule, ArmedRules, Exemption, MAX_ARMED, MAX_EXEMPT_SETS, MAX_EXEMPTIONS,
    armed_action, armed_flags, packet_class, packet_signature,
};
pub use steering::{ANY_QUEUE, MAX_REDIRECTS, MAX_SOCKETS, MAX_TARGETS, Redirect, SHAPER_HANDLE, TargetKey};
pub use straight::{MAX_STRAIGHT, Straight, tests};
pub use trace::{Stage, Trace};
pub use tunnel::{
    Claim, ClientEnd, Diverted, FIRST_GUE_SOURCE_PORT, FIRST_PROBE_PORT, FRAGMENT_ETHER_TYPE, GUE_PORT,
    MAX_CLAIMS, MAX_CONNECTIONS, MAX_FRAGMENTED, MAX_PROBES, MAX_VIP_SYNS, PROBE_ETHER_TYPE, ProbeKey, proxy,
    signal,
};

/// An IP address as 16 bytes in network order; an IPv4 address is `::ffff:a.b.c.d`, so that one key serves both.
pub type Address = [u8; 16];
