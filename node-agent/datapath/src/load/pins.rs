//! Names and validates the pins of the maps that programs share.
//!
//! aya accepts any map that it finds under a pin's name, so the map's shape is checked first.

use std::path::Path;

use aya::maps::{MapInfo, MapType};
use sluice_abi::{
    Bucket, ControlPeer, Counter, FAILSAFE_BUCKETS, FullAt, LIMIT_BUCKETS, LIMIT_REGIONS, MAX_CONNECTIONS,
    MAX_FRAGMENTED, MAX_HANDSHAKES, MAX_NODE_SET, MAX_PROBES, MAX_SLOTS, MAX_SOCKETS, MAX_TARGETS,
    NodeAddress, ProbeKey, SAMPLE_RING, STATS, Sampling, TapState, TargetKey, VERDICTS,
};

use super::LoadError;
use crate::sets::ELEMENTS;

pub const COUNTERS: &str = "COUNTERS";

/// Sizes of the node's counter arrays, in slots. A program counts in the smallest that holds its slots.
pub const COUNTER_CAPACITIES: [u32; 4] = [256, 1024, 4096, MAX_SLOTS];

/// Name of the pin of a counter array. The largest has the name of the only array of release 0.2.0, whose layout it shares.
pub fn counters_pin(capacity: u32) -> String {
    if capacity == MAX_SLOTS { "counters".into() } else { format!("counters_{capacity}") }
}

/// The other maps that outlive a program, and the names of their pins.
pub const SHARED: [(&str, &str); 12] = [
    ("STATS", "stats"),
    ("NODE_ADDRS", "node_addrs"),
    ("PEERS", "peers"),
    ("PEER_PORTS", "peer_ports"),
    ("BUCKETS", "buckets"),
    ("TOKENS", "tokens"),
    ("SAMPLES", "samples"),
    ("SAMPLE_TOKENS", "sample_tokens"),
    (".data.sampling", "sampling"),
    ("TAP", "tap"),
    ("SETS", "sets"),
    ("PROBES", "probes"),
];

/// Shared maps that are pinned only once a program has a balancer image, because they take about 11 MiB.
pub const BALANCER_STATE: [(&str, &str); 3] =
    [("CONNECTIONS", "connections"), ("HANDSHAKES", "handshakes"), ("FRAGMENTS", "fragments")];

/// Shared maps that only programs with a Redirect rule need. A kernel without AF_XDP cannot create them.
pub const REDIRECT_STATE: [(&str, &str); 2] =
    [("TARGETS", "redirect_targets"), ("SOCKETS", "redirect_sockets")];

/// Name of the pin of a shared map.
pub fn pin_of(map: &str) -> &str {
    SHARED
        .iter()
        .chain(&BALANCER_STATE)
        .chain(&REDIRECT_STATE)
        .find(|(name, _)| *name == map)
        .map_or(map, |(_, pin)| pin)
}

pub const BPF_F_NO_PREALLOC: u32 = 1;

struct Shape {
    kind: MapType,
    key: usize,
    value: usize,
    entries: u32,
    flags: u32,
}

fn array(kind: MapType, value: usize, entries: u32) -> Shape {
    Shape { kind, key: 4, value, entries, flags: 0 }
}

fn shape(name: &str) -> Shape {
    use MapType::{Array, Hash, LruHash, PerCpuArray, RingBuf};
    let set = |key| Shape { kind: Hash, key, value: 1, entries: MAX_NODE_SET, flags: BPF_F_NO_PREALLOC };
    match name {
        "STATS" => array(PerCpuArray, size_of::<u64>(), 2 * STATS),
        "PEER_PORTS" => array(Array, size_of::<u64>(), 1),
        "BUCKETS" => array(Array, size_of::<Bucket>(), 2 * FAILSAFE_BUCKETS),
        "TOKENS" => array(Array, size_of::<FullAt>(), LIMIT_REGIONS * LIMIT_BUCKETS),
        "SAMPLES" => Shape { kind: RingBuf, key: 0, value: 0, entries: SAMPLE_RING, flags: 0 },
        "SAMPLE_TOKENS" => array(Array, size_of::<FullAt>(), MAX_SLOTS),
        ".data.sampling" => array(Array, size_of::<Sampling>(), 1),
        "TAP" => array(PerCpuArray, size_of::<TapState>(), 1),
        "SETS" => array(MapType::ArrayOfMaps, size_of::<u32>(), ELEMENTS),
        "CONNECTIONS" => {
            Shape { kind: LruHash, key: size_of::<u64>(), value: 1, entries: MAX_CONNECTIONS, flags: 0 }
        }
        "HANDSHAKES" => array(Array, size_of::<u64>(), MAX_HANDSHAKES),
        "FRAGMENTS" => array(Array, size_of::<u64>(), MAX_FRAGMENTED),
        "PROBES" => Shape { entries: MAX_PROBES, ..set(size_of::<ProbeKey>()) },
        "TARGETS" => Shape { value: size_of::<u32>(), entries: MAX_TARGETS, ..set(size_of::<TargetKey>()) },
        "SOCKETS" => array(MapType::XskMap, size_of::<u32>(), MAX_SOCKETS),
        "NODE_ADDRS" => set(size_of::<NodeAddress>()),
        _ => set(size_of::<ControlPeer>()),
    }
}

pub fn check(directory: &Path) -> Result<(), LoadError> {
    let shared = SHARED
        .into_iter()
        .chain(BALANCER_STATE)
        .chain(REDIRECT_STATE)
        .map(|(name, pin)| (directory.join(pin), shape(name)));
    let counters = COUNTER_CAPACITIES.map(|capacity| {
        let shape = array(MapType::PerCpuArray, size_of::<Counter>(), capacity * VERDICTS);
        (directory.join(counters_pin(capacity)), shape)
    });
    let mut pinned = shared.chain(counters).filter(|(path, _)| path.exists());
    pinned.try_for_each(|(path, shape)| check_one(&path, &shape))
}

fn check_one(path: &Path, want: &Shape) -> Result<(), LoadError> {
    let unreadable =
        |source| LoadError::Map { name: path.display().to_string(), action: "open the pin", source };
    let info = MapInfo::from_pin(path).map_err(|error| unreadable(std::io::Error::other(error)))?;
    let kind = info.map_type().map_or(0, |kind| kind as u32);
    let pairs = [
        ("type", kind, want.kind as u32),
        ("key size", info.key_size(), want.key as u32),
        ("value size", info.value_size(), want.value as u32),
        ("max_entries", info.max_entries(), want.entries),
        ("flags", info.map_flags(), want.flags),
    ];
    match pairs.into_iter().find(|(_, found, expected)| found != expected) {
        Some((field, found, expected)) => Err(LoadError::Pin { path: path.into(), field, found, expected }),
        None => Ok(()),
    }
}
