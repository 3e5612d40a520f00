//! Creates one map from its definition in the object file, or opens it from its pin.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use aya::maps::{MapData, MapError};
use aya_obj::EbpfSectionKind;
use sluice_abi::SharedMap;

use crate::bpf;
use crate::error::LoadError;

/// Opens the pinned map. Creates and pins it if the pin does not exist.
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

/// Creates a map. A map of constants is also filled and frozen.
pub fn new(name: &str, definition: aya_obj::Map, btf: BorrowedFd<'_>) -> Result<MapData, LoadError> {
    // A map of maps needs a template of its inner maps, which aya's `MapData::create` does not take.
    if let Some(shape) = shared_map_named(name).map(SharedMap::shape).filter(|shape| shape.inner.is_some()) {
        return wrap(name, bpf::create_map(name, &shape));
    }
    let constants =
        (definition.section_kind() == EbpfSectionKind::Rodata).then(|| definition.data().to_vec());
    let map = MapData::create(definition, name, Some(btf)).map_err(|error| failed(name, "create", error))?;
    if let Some(bytes) = constants {
        let fd = map.fd().as_fd();
        // The verifier treats values as constants only if the map is frozen.
        let written = bpf::update(fd, &0u32.to_ne_bytes(), &bytes).and_then(|()| bpf::freeze(fd));
        written.map_err(|source| LoadError::Map {
            name: name.into(),
            action: "write the constants",
            source,
        })?;
    }
    Ok(map)
}

/// Returns the shared map that has this name in the object file, or `None` for a map that belongs to one program.
pub fn shared_map_named(name: &str) -> Option<SharedMap> {
    SharedMap::ALL.iter().copied().find(|map| map.name() == name)
}

/// Takes over a map that was created without aya.
pub fn wrap(name: &str, created: io::Result<OwnedFd>) -> Result<MapData, LoadError> {
    let map = created.map_err(|error| failed(name, "create", error))?;
    MapData::from_fd(map).map_err(|error| failed(name, "create", error))
}

fn failed(name: &str, action: &'static str, error: impl Into<MapFailure>) -> LoadError {
    LoadError::Map { name: name.into(), action, source: error.into().0 }
}

/// Extracts the OS error from aya's map errors, so that callers can distinguish `EPERM` from `ENOMEM`.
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
