//! The maps of action Redirect.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use aya_obj::generated::bpf_map_type::{BPF_MAP_TYPE_ARRAY, BPF_MAP_TYPE_HASH, BPF_MAP_TYPE_XSKMAP};
use sluice_abi::{Config, MAX_SOCKETS, MAX_TARGETS, Redirect, TargetKey, features};
use sluice_plan::Hook;
use sluice_plan::steering::{RedirectTarget, Steering};

use super::pins::BPF_F_NO_PREALLOC;
use super::{LoadError, elf_cache, maps, pin_of};

/// Returns the contents of the table `REDIRECTS`.
pub fn table(steering: &Steering) -> Vec<u8> {
    let settings = steering.redirects.iter().map(|redirect| Redirect {
        target: redirect.target.id(),
        is_socket: matches!(redirect.target, RedirectTarget::Socket(_)).into(),
        fallback_drops: redirect.fallback_drops.into(),
    });
    bytemuck::cast_slice(&settings.collect::<Vec<_>>()).to_vec()
}

/// Whether the program's instructions refer to the shared maps.
pub fn is_used(hook: Hook, config: &Config) -> bool {
    hook == Hook::Xdp && config.features & features::STEERING != 0
}

/// Returns `None` for any other map. A program that does not redirect gets placeholders, so it loads on kernels without AF_XDP.
pub fn definition(name: &str, is_used: bool) -> Option<aya_obj::Map> {
    let (kind, key, entries, flags) = match name {
        "TARGETS" | "SOCKETS" if !is_used => (BPF_MAP_TYPE_ARRAY, size_of::<u32>(), 1, 0),
        "TARGETS" => (BPF_MAP_TYPE_HASH, size_of::<TargetKey>(), MAX_TARGETS, BPF_F_NO_PREALLOC),
        "SOCKETS" => (BPF_MAP_TYPE_XSKMAP, size_of::<u32>(), MAX_SOCKETS, 0),
        _ => return None,
    };
    Some(aya_obj::Map::new_from_params(kind as u32, key as u32, size_of::<u32>() as u32, entries, flags))
}

/// Opens a shared map, and pins it first if no program has needed it yet.
pub fn open(pins: &Path, name: &str) -> Result<OwnedFd, LoadError> {
    let definition =
        definition(name, true).ok_or_else(|| LoadError::Object(format!("it has no map {name}")))?;
    let map = maps::open_or_pin(name, definition, &pins.join(pin_of(name)), elf_cache::btf(Hook::Xdp)?)?;
    let failed = |source| LoadError::Map { name: name.into(), action: "open the pin", source };
    map.fd().as_fd().try_clone_to_owned().map_err(failed)
}
