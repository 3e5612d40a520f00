//! Creates the program's maps, sized and filled from the plan, or opens them from their pins.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use aya::maps::{MapData, MapError};
use aya_obj::{EbpfSectionKind, Object};
use sluice_abi::{Config, LIMIT_BUCKETS, VERDICTS, features};
use sluice_plan::Hook;

use super::pins::COUNTERS;
use super::tables::{SETS, Table};
use super::{BALANCER_STATE, LoadError, REDIRECT_STATE, SHARED, counters_pin, redirects};
use crate::balancer::{IMAGE, new_outer_map};
use crate::object::CAPTURE_MAPS;
use crate::{bpf, sets};

/// Size of the private ring of a program without the flow sampler, which nothing reads.
const SMALLEST_RING: u32 = 4096;

pub fn create(
    object: &Object,
    hook: Hook,
    config: &Config,
    tables: &[Table],
    pins: Option<&Path>,
    btf: BorrowedFd<'_>,
) -> Result<BTreeMap<String, MapData>, LoadError> {
    let mut maps = BTreeMap::new();
    for (name, definition) in object.maps.iter().filter(|(name, _)| !CAPTURE_MAPS.contains(&name.as_str())) {
        let mut definition = redirects::definition(name, redirects::is_used(hook, config))
            .unwrap_or_else(|| definition.clone());
        let table = tables.iter().find(|table| table.name == name);
        if let Some(table) = table {
            definition.set_max_entries(table.max_entries());
            if let Some(size) = table.value_size() {
                definition.set_value_size(size);
            }
        }
        let map = if name == IMAGE {
            let map = new_outer_map(config).map_err(|error| failed(name, "create", error))?;
            MapData::from_fd(map).map_err(|error| failed(name, "create", error))?
        } else if let Some(pin) = pins.and_then(|pins| Some(pins.join(pin_name(name, hook, config)?))) {
            if name == COUNTERS {
                definition.set_max_entries(config.slots * VERDICTS);
            }
            open_or_pin(name, definition, &pin, btf)?
        } else {
            if let Some(entries) = private_size(name, config, tables) {
                definition.set_max_entries(entries);
            }
            new(name, definition, btf)?
        };
        if let Some(table) = table {
            table.fill(map.fd().as_fd())?;
        }
        maps.insert(name.clone(), map);
    }
    Ok(maps)
}

/// Returns the name of the map's pin, if this program shares the map with others.
fn pin_name(name: &str, hook: Hook, config: &Config) -> Option<String> {
    if name == COUNTERS {
        return Some(counters_pin(config.slots));
    }
    let state = BALANCER_STATE.iter().filter(|_| config.features & features::BALANCER != 0);
    let state = state.chain(REDIRECT_STATE.iter().filter(|_| redirects::is_used(hook, config)));
    SHARED.iter().chain(state).find(|(shared, _)| *shared == name).map(|(_, pin)| (*pin).to_owned())
}

/// Returns the size of the private stand-in for a shared map, where it differs from the object's.
fn private_size(name: &str, config: &Config, tables: &[Table]) -> Option<u32> {
    let lacks = |feature: u64| config.features & feature == 0;
    Some(match name {
        // Test runs count in a second half.
        COUNTERS => 2 * config.slots * VERDICTS,
        "SAMPLE_TOKENS" => config.slots,
        "SAMPLES" if lacks(features::SAMPLING) => SMALLEST_RING,
        "TOKENS" => {
            tables.iter().find(|table| table.name == "REGIONS").map_or(1, Table::max_entries) * LIMIT_BUCKETS
        }
        "CONNECTIONS" | "HANDSHAKES" | "FRAGMENTS" | "PROBES" if lacks(features::BALANCER) => 1,
        "CONNECTIONS" | "PROBES" => 4096,
        _ => return None,
    })
}

/// For one program that another calls.
pub fn program_array() -> Result<MapData, LoadError> {
    const NAME: &str = "chain";
    let (kind, number) =
        (aya_obj::generated::bpf_map_type::BPF_MAP_TYPE_PROG_ARRAY as u32, size_of::<u32>() as u32);
    let definition = aya_obj::Map::new_from_params(kind, number, number, 1, 0);
    MapData::create(definition, NAME, None).map_err(|error| failed(NAME, "create", error))
}

/// With these elements.
pub fn array(name: &'static str, values: &[u8], value_size: usize) -> Result<MapData, LoadError> {
    let kind = aya_obj::generated::bpf_map_type::BPF_MAP_TYPE_ARRAY as u32;
    let table = Table::array(name, values, value_size)?;
    let definition = aya_obj::Map::new_from_params(
        kind,
        size_of::<u32>() as u32,
        value_size as u32,
        table.max_entries(),
        0,
    );
    let map = MapData::create(definition, name, None).map_err(|error| failed(name, "create", error))?;
    table.fill(map.fd().as_fd())?;
    Ok(map)
}

pub fn open_or_pin(
    name: &str,
    definition: aya_obj::Map,
    pin: &Path,
    btf: BorrowedFd<'_>,
) -> Result<MapData, LoadError> {
    if pin.exists() {
        return MapData::from_pin(pin).map_err(|error| failed(name, "open the pin", error));
    }
    let map = new(name, definition, btf)?;
    map.pin(pin).map_err(|error| failed(name, "pin", io::Error::other(error)))?;
    Ok(map)
}

/// aya makes maps of maps for itself alone.
fn new_sets(name: &str) -> Result<MapData, LoadError> {
    let map = sets::new_places(name, sets::ELEMENTS).map_err(|error| failed(name, "create", error))?;
    MapData::from_fd(map).map_err(|error| failed(name, "create", error))
}

pub fn new(name: &str, definition: aya_obj::Map, btf: BorrowedFd<'_>) -> Result<MapData, LoadError> {
    if name == SETS {
        return new_sets(name);
    }
    let constants =
        (definition.section_kind() == EbpfSectionKind::Rodata).then(|| definition.data().to_vec());
    let map = MapData::create(definition, name, Some(btf)).map_err(|error| failed(name, "create", error))?;
    if let Some(bytes) = constants {
        let fd = map.fd().as_fd();
        // The verifier only takes values as constants that nobody can change any more.
        let written = bpf::update(fd, &0u32.to_ne_bytes(), &bytes).and_then(|()| bpf::freeze(fd));
        written.map_err(|source| LoadError::Map {
            name: name.into(),
            action: "write the constants",
            source,
        })?;
    }
    Ok(map)
}

fn failed(name: &str, action: &'static str, error: impl Into<MapFailure>) -> LoadError {
    LoadError::Map { name: name.into(), action, source: error.into().0 }
}

/// aya's map errors hide the system's error in different places; the number is what tells EPERM from ENOMEM.
struct MapFailure(io::Error);

impl From<MapError> for MapFailure {
    fn from(error: MapError) -> Self {
        MapFailure(match error {
            MapError::CreateError { io_error, .. } => io_error,
            MapError::SyscallError(error) => error.io_error,
            other => io::Error::other(other),
        })
    }
}

impl From<io::Error> for MapFailure {
    fn from(error: io::Error) -> Self {
        MapFailure(error)
    }
}
