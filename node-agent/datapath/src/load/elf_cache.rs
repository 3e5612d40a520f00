//! Parses the embedded ELF object and loads its BTF, once per process.
//!
//! aya's loader parses the kernel's BTF on every load. That takes longer than all other steps together, and a program without
//! CO-RE relocations does not need it. The object is therefore parsed with aya-obj, and `link.rs` loads it.

use std::collections::HashMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{LazyLock, OnceLock};

use aya::sys::{is_btf_feature_supported, is_btf_supported};
use aya_obj::Object;
use sluice_abi::Config;
use sluice_plan::Hook;

use super::prog_load;
use super::snippets::Snippets;
use crate::error::LoadError;
use crate::object::{EXCEPTIONS_MAP, MSS_CLAMP, MSS_MAP, TRACE_PROGRAMS};

static XDP_SOURCE: Source = Source { parsed: LazyLock::new(|| parse(Hook::Xdp)), btf: OnceLock::new() };
static TC_SOURCE: Source = Source { parsed: LazyLock::new(|| parse(Hook::TcIngress)), btf: OnceLock::new() };

struct Source {
    parsed: LazyLock<Result<(Object, Snippets), String>>,
    btf: OnceLock<OwnedFd>,
}

fn source(hook: Hook) -> &'static Source {
    if hook == Hook::Xdp { &XDP_SOURCE } else { &TC_SOURCE }
}

/// Parses an ELF object, and replaces the kinds of BTF that this kernel lacks.
pub fn parse_elf(bytes: &[u8]) -> Result<Object, String> {
    let mut object = Object::parse(bytes).map_err(|error| error.to_string())?;
    let has_feature = |feature| is_btf_feature_supported(feature).unwrap_or(false);
    let features = || is_btf_supported().unwrap_or(false).then_some(has_feature);
    object.fixup_and_sanitize_btf(features).map_err(|error| error.to_string())?;
    Ok(object)
}

fn parse(hook: Hook) -> Result<(Object, Snippets), String> {
    let mut object = parse_elf(crate::object::object(hook))?;
    // Each function has a copy of its part.
    object.btf_ext = None;
    Snippets::take(&mut object).map(|snippets| (object, snippets))
}

pub fn parsed(hook: Hook) -> Result<&'static Object, LoadError> {
    parts(hook).map(|(object, _)| object)
}

pub fn parts(hook: Hook) -> Result<&'static (Object, Snippets), LoadError> {
    source(hook).parsed.as_ref().map_err(|error| LoadError::Object(error.clone()))
}

/// Returns a copy of the object with these constants.
pub fn object(hook: Hook, config: &Config) -> Result<Object, LoadError> {
    let mut object = parsed(hook)?.clone();
    // These programs are loaded separately, with their own maps.
    for name in TRACE_PROGRAMS.into_iter().chain([MSS_CLAMP]) {
        if let Some(program) = object.programs.remove(name) {
            object.functions.remove(&program.function_key());
        }
    }
    object.maps.remove(EXCEPTIONS_MAP);
    object.maps.remove(MSS_MAP);
    let constants = HashMap::from([("CONFIG", (bytemuck::bytes_of(config), true))]);
    object.patch_map_data(constants).map_err(|error| LoadError::Object(error.to_string()))?;
    Ok(object)
}

/// Returns the definition of a map in the XDP object.
pub fn definition(name: &str) -> Result<aya_obj::Map, LoadError> {
    parsed(Hook::Xdp)?.maps.get(name).cloned().ok_or_else(|| LoadError::Object(format!("no map {name}")))
}

/// Returns the object's loaded BTF. The verifier needs it for global functions, which it checks separately.
pub fn btf(hook: Hook) -> Result<BorrowedFd<'static>, LoadError> {
    let btf = &source(hook).btf;
    if let Some(fd) = btf.get() {
        return Ok(fd.as_fd());
    }
    let types = parsed(hook)?.btf.as_ref().ok_or_else(|| LoadError::Object("it has no BTF".into()))?;
    let fd = prog_load::load_btf(&types.to_bytes()).map_err(|source| LoadError::Map {
        name: "BTF".into(),
        action: "load",
        source,
    })?;
    Ok(btf.get_or_init(|| fd).as_fd())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::ProgramLimits;

    /// No plan can use more maps than the object file defines.
    #[test]
    fn all_maps_together_fit_the_limit_of_linux_6_1() {
        for hook in [Hook::Xdp, Hook::TcIngress] {
            let maps = object(hook, &Config::EMPTY).expect("the object file is valid").maps.len();
            assert!(maps <= ProgramLimits::default().maps as usize, "{hook:?} has {maps} maps");
        }
    }
}
