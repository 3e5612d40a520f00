//! Creates the program's maps, sized and filled from the plan, or opens them from their pins.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

use aya::maps::MapData;
use aya_obj::generated::bpf_map_type::BPF_MAP_TYPE_ARRAY;
use aya_obj::{Function, Object};
use sluice_abi::{Config, MapShape, Pinning, PrivateSize, SharedMap};
use sluice_plan::Hook;

use super::instruction::Instruction;
use super::spec::LoadSpec;
use super::tables::Table;
use super::{elf_cache, new_map, pins};
use crate::balancer::{IMAGE, new_outer_map};
use crate::error::LoadError;
use crate::object::CAPTURE_MAPS;

pub fn create(
    object: &Object,
    spec: &LoadSpec,
    config: &Config,
    tables: &[Table],
    btf: BorrowedFd<'_>,
) -> Result<BTreeMap<String, MapData>, LoadError> {
    let mut maps = BTreeMap::new();
    for (name, definition) in object.maps.iter().filter(|(name, _)| !CAPTURE_MAPS.contains(&name.as_str())) {
        let definition = definition.clone();
        let map = if let Some(map) = new_map::shared_map_named(name) {
            shared(map, definition, spec, config, btf)?
        } else if let Some(table) = tables.iter().find(|table| table.name == name) {
            filled(table, definition, btf)?
        } else if name == IMAGE {
            new_map::wrap(name, new_outer_map(config))?
        } else {
            new_map::new(name, definition, btf)?
        };
        maps.insert(name.clone(), map);
    }
    Ok(maps)
}

/// Opens a shared map, and pins it first if no program has needed it yet.
pub fn open_shared(pins: &Path, map: SharedMap) -> Result<OwnedFd, LoadError> {
    let name = map.name();
    let definition = elf_cache::definition(name)?;
    let opened = new_map::open_or_pin(name, definition, &pins.join(map.pin()), elf_cache::btf(Hook::Xdp)?)?;
    let failed = |source| LoadError::Map { name: name.into(), action: "open the pin", source };
    opened.fd().as_fd().try_clone_to_owned().map_err(failed)
}

/// Returns the shared maps that a linked program uses although none of its features lists them.
pub fn undeclared(program: &Function, maps: &BTreeMap<String, MapData>, config: &Config) -> Vec<SharedMap> {
    let instructions = program.instructions.iter().map(Instruction::from);
    let used: Vec<i32> = instructions.filter_map(Instruction::map).collect();
    let is_used = |map: &SharedMap| {
        maps.get(map.name()).is_some_and(|map| used.contains(&map.fd().as_fd().as_raw_fd()))
    };
    let mut listed = vec![SharedMap::Counters, SharedMap::Statistics];
    listed.extend(config.enabled().flat_map(|feature| feature.maps().iter().copied()));
    SharedMap::ALL.iter().copied().filter(|map| is_used(map) && !listed.contains(map)).collect()
}

fn filled(table: &Table, mut definition: aya_obj::Map, btf: BorrowedFd<'_>) -> Result<MapData, LoadError> {
    definition.set_max_entries(table.max_entries());
    if let Some(size) = table.value_size() {
        definition.set_value_size(size);
    }
    let map = new_map::new(table.name, definition, btf)?;
    table.fill(map.fd().as_fd())?;
    Ok(map)
}

/// Opens or creates a shared map, or a placeholder if the program has no code for the map.
fn shared(
    map: SharedMap,
    mut definition: aya_obj::Map,
    spec: &LoadSpec,
    config: &Config,
    btf: BorrowedFd<'_>,
) -> Result<MapData, LoadError> {
    // Of the maps that are pinned on demand, a tc program has code only for the flow tables, their completeness and the
    // limits on replies.
    let is_flow_table = matches!(
        map,
        SharedMap::Flows | SharedMap::FlowSummary | SharedMap::IncomingFlows | SharedMap::Defence
    );
    let has_code = spec.hook == Hook::Xdp || is_flow_table || map == SharedMap::ReplyTokens;
    let is_used = has_code && config.enabled().any(|feature| feature.maps().contains(&map));
    if map.pinning() == Pinning::OnDemand && !is_used {
        // Relocation needs a descriptor, although specialisation then removes every use of it.
        let placeholder = aya_obj::Map::new_from_params(BPF_MAP_TYPE_ARRAY as u32, 4, 4, 1, 0);
        return new_map::new(map.name(), placeholder, btf);
    }
    if let Some(directory) = &spec.pins {
        if map == SharedMap::Counters && config.has_counter_shards != 0 {
            let MapShape { kind, key, value, entries, flags, .. } = pins::SHARDED;
            let sharded = aya_obj::Map::new_from_params(kind, key, value, entries, flags);
            return new_map::open_or_pin(map.name(), sharded, &directory.join(pins::SHARDED_PIN), btf);
        }
        let (pin, shape) = pins::pin(map, config.slots);
        definition.set_max_entries(shape.entries);
        return new_map::open_or_pin(map.name(), definition, &directory.join(pin), btf);
    }
    definition.set_max_entries(match map.private_size() {
        PrivateSize::Full => map.shape().entries,
        PrivateSize::Entries(entries) => entries,
        PrivateSize::PerSlot(entries) => entries * config.slots,
        PrivateSize::PerLimit(entries) => entries * spec.limit_regions.len().max(1) as u32,
    });
    new_map::new(map.name(), definition, btf)
}

#[cfg(test)]
mod tests {
    use sluice_abi::MapShape;

    use super::*;

    #[test]
    fn every_shared_map_is_declared_as_the_object_file_defines_it() {
        for map in SharedMap::ALL {
            let defined = elf_cache::definition(map.name()).expect("the object file has the map");
            let found = MapShape {
                kind: defined.map_type(),
                key: defined.key_size(),
                value: defined.value_size(),
                entries: defined.max_entries(),
                flags: defined.map_flags(),
                inner: map.shape().inner,
            };
            // The definition of a map of maps has no value size, because its values are descriptors.
            let value = if found.inner.is_some() { map.shape().value } else { found.value };
            assert_eq!(MapShape { value, ..found }, map.shape(), "{map:?}");
        }
    }
}
