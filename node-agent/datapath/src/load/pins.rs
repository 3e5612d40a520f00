//! Names and validates the pins of the shared maps, which `ebpf/abi/src/shared_map.rs` declares.
//!
//! aya accepts any map that it finds under a pin's name, so the map's shape is checked first.

use std::path::Path;

use aya::maps::MapInfo;
use sluice_abi::{COUNTER_SHARDS, MAX_SLOTS, MapShape, SharedMap, VERDICTS};

use crate::error::LoadError;

/// `BPF_MAP_TYPE_ARRAY`.
const ARRAY: u32 = 2;

/// Sizes of the node's counter arrays, in slots. A program counts in the smallest that holds its slots.
pub const COUNTER_CAPACITIES: [u32; 4] = [256, 1024, 4096, MAX_SLOTS];

/// The pin and the shape of the plain array that replaces the largest counter array on a node with many CPUs.
pub const SHARDED_PIN: &str = "counters_sharded";
pub const SHARDED: MapShape =
    MapShape { kind: ARRAY, entries: COUNTER_SHARDS * MAX_SLOTS * VERDICTS, ..SharedMap::Counters.shape() };

/// Returns the pin name of a counter array. Only the largest has no capacity in its name.
pub fn counters_pin(capacity: u32) -> String {
    let pin = SharedMap::Counters.pin();
    if capacity == MAX_SLOTS { pin.into() } else { format!("{pin}_{capacity}") }
}

/// Returns the pin name and shape of a map, for a program with this many counter slots.
pub fn pin(map: SharedMap, slots: u32) -> (String, MapShape<'static>) {
    if map == SharedMap::Counters {
        return (counters_pin(slots), MapShape { entries: slots * VERDICTS, ..map.shape() });
    }
    (map.pin().to_owned(), map.shape())
}

/// Yields every pin that the loader may create.
pub fn all() -> impl Iterator<Item = (String, MapShape<'static>)> {
    let others = SharedMap::ALL.iter().filter(|map| **map != SharedMap::Counters);
    let counters = COUNTER_CAPACITIES.map(|capacity| pin(SharedMap::Counters, capacity));
    others.map(|map| pin(*map, MAX_SLOTS)).chain(counters).chain([(SHARDED_PIN.to_owned(), SHARDED)])
}

pub fn check(directory: &Path) -> Result<(), LoadError> {
    for (name, shape) in all() {
        let path = directory.join(name);
        if path.exists() {
            check_shape(&path, &shape)?;
        }
    }
    Ok(())
}

fn check_shape(path: &Path, shape: &MapShape) -> Result<(), LoadError> {
    let unreadable =
        |source| LoadError::Map { name: path.display().to_string(), action: "open the pin", source };
    let info = MapInfo::from_pin(path).map_err(|error| unreadable(std::io::Error::other(error)))?;
    let kind = info.map_type().map_or(0, |kind| kind as u32);
    let pairs = [
        ("type", kind, shape.kind),
        ("key size", info.key_size(), shape.key),
        ("value size", info.value_size(), shape.value),
        ("max_entries", info.max_entries(), shape.entries),
        ("flags", info.map_flags(), shape.flags),
    ];
    match pairs.into_iter().find(|(_, actual, expected)| actual != expected) {
        Some((field, actual, expected)) => Err(LoadError::Pin { path: path.into(), field, actual, expected }),
        None => Ok(()),
    }
}
