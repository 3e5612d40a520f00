//! Links the programs of the object file to their maps and to the generated code, and loads them.

use std::collections::{BTreeMap, HashSet};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::path::Path;

use aya::maps::MapData;
use aya_obj::Object;
use sluice_abi::{Config, SharedMap};
use sluice_plan::{Hook, NodePlan};

use super::elf_cache::{self, btf, parsed};
use super::fast_path::FastPath;
use super::maps::open_shared;
use super::prog_load::ProgramKind;
use super::snippets::{Host, Snippets};
use super::spec::LoadSpec;
use super::specialise::{Constants, specialise};
use super::{entry, match_programs, metadata, new_map, prog_load, vlan_metadata};
use crate::error::LoadError;
use crate::object::{
    CAPTURE_MAPS, EXCEPTIONS_MAP, MARK_PROGRAM, MSS_CLAMP, MSS_MAP, RODATA, TRACE_PROGRAMS, program,
};

/// The descriptor of a map that the program must not use.
const NO_DESCRIPTOR: RawFd = -1;

/// Links the program to its maps, specialises it and adds the generated code. Returns its key in `object.functions`.
pub fn link(
    plan: &NodePlan,
    spec: &LoadSpec,
    object: &mut Object,
    maps: &BTreeMap<String, MapData>,
    fast_path: Option<&FastPath>,
    snippets: &Snippets,
    inlines_standby: bool,
) -> Result<(usize, u64), LoadError> {
    let missing = |what: &str| LoadError::Object(format!("no {what}"));
    let text_sections = object.functions.keys().map(|(section, _)| *section).collect();
    // The map definitions are looked up by section, so they must be the object's own.
    let definitions = std::mem::take(&mut object.maps);
    let descriptors = maps.iter().map(|(name, map)| (name.as_str(), map.fd().as_fd().as_raw_fd()));
    let by_name = descriptors
        .chain(CAPTURE_MAPS.map(|name| (name, capture_descriptor(spec, name))))
        .filter_map(|(name, descriptor)| Some((name, descriptor, definitions.get(name)?)));
    let name = program(spec.hook);
    let key = object.programs.get(name).map(aya_obj::Program::function_key).ok_or_else(|| missing(name))?;
    object.programs.retain(|other, _| other == name);
    object.relocate_maps(by_name, &text_sections).map_err(broken)?;
    object.relocate_calls(&text_sections).map_err(broken)?;

    let rodata = maps.get(RODATA).ok_or_else(|| missing(RODATA))?;
    let definition = definitions.get(RODATA).ok_or_else(|| missing(RODATA))?;
    let constants = Constants { map: rodata.fd().as_fd().as_raw_fd(), bytes: definition.data() };
    let function = object.functions.get_mut(&key).ok_or_else(|| missing(name))?;
    let btf = object.btf.as_ref();
    if spec.hook == Hook::Xdp {
        entry::remove_placeholder(function, btf)?;
    }
    specialise(function, &constants);
    if spec.bound_to.is_some() {
        vlan_metadata::link(&mut function.instructions);
    }
    match_programs::link_capture(function, btf, spec)?;
    let programs = match_programs::link(function, btf, &plan.filters.tables, spec)?;
    if spec.hook == Hook::Xdp {
        let code = match fast_path {
            Some(fast_path) => {
                let host = Host {
                    snippets,
                    program: function,
                    btf,
                    maps,
                    constants: &constants,
                    match_programs: &programs,
                    inlines_standby,
                };
                fast_path.code(&host)?
            }
            None => entry::without_fast_path(),
        };
        entry::prepend(function, code);
    }
    Ok(key)
}

/// Loads the program that [`link`] has finished.
pub fn load_linked(object: &Object, spec: &LoadSpec) -> Result<OwnedFd, LoadError> {
    let kind = match spec.hook {
        Hook::Xdp => spec.bound_to.map_or(ProgramKind::Xdp, ProgramKind::BoundXdp),
        Hook::TcIngress | Hook::TcEgress => ProgramKind::Tcx,
    };
    load_one(object, program(spec.hook), kind, btf(spec.hook)?)
}

/// Loads the tcx program that applies the marks from XDP. It has no maps.
pub fn load_mark_program() -> Result<OwnedFd, LoadError> {
    let mut object = parsed(Hook::Xdp)?.clone();
    object.programs.retain(|name, _| name == MARK_PROGRAM);
    object.relocate_calls(&HashSet::new()).map_err(broken)?;
    load_one(&object, MARK_PROGRAM, ProgramKind::Tcx, btf(Hook::Xdp)?)
}

/// Loads the flow recorder or the summariser. `maps` has its maps by name, and `config` the seed of the programs that read the
/// table.
pub fn load_flow_program(
    name: &str,
    maps: &[(&str, BorrowedFd<'_>)],
    config: &Config,
) -> Result<OwnedFd, LoadError> {
    let missing = |what: &str| LoadError::Object(format!("no {what}"));
    let mut object = elf_cache::object(Hook::TcEgress, config)?;
    let btf = btf(Hook::TcEgress)?;
    let text_sections = object.functions.keys().map(|(section, _)| *section).collect();
    let definitions = std::mem::take(&mut object.maps);
    let definition = definitions.get(RODATA).ok_or_else(|| missing(RODATA))?;
    let rodata = new_map::new(RODATA, definition.clone(), btf)?;
    let constants = Constants { map: rodata.fd().as_fd().as_raw_fd(), bytes: definition.data() };
    // The other maps belong to the filter program, or to code that specialisation removes.
    let descriptor = |name: &str| {
        if name == RODATA {
            return constants.map;
        }
        maps.iter().find(|(given, _)| *given == name).map_or(NO_DESCRIPTOR, |(_, map)| map.as_raw_fd())
    };
    object.programs.retain(|other, _| other == name);
    let maps = definitions.iter().map(|(name, definition)| (name.as_str(), descriptor(name), definition));
    object.relocate_maps(maps, &text_sections).map_err(broken)?;
    object.relocate_calls(&text_sections).map_err(broken)?;
    let key = object.programs.get(name).map(aya_obj::Program::function_key);
    let function = key.and_then(|key| object.functions.get_mut(&key)).ok_or_else(|| missing(name))?;
    specialise(function, &constants);
    load_one(&object, name, ProgramKind::Tcx, btf)
}

pub struct TracePrograms {
    /// The map that the programs count in.
    pub counts: MapData,
    /// By trace point.
    pub programs: Vec<(&'static str, OwnedFd)>,
}

pub fn load_trace_programs() -> Result<TracePrograms, LoadError> {
    let counts = private_map(EXCEPTIONS_MAP)?;
    let mut programs = Vec::new();
    for name in TRACE_PROGRAMS {
        let program = load_alone(name, ProgramKind::RawTracepoint, &[(EXCEPTIONS_MAP, counts.fd().as_fd())])?;
        programs.push((name, program));
    }
    Ok(TracePrograms { counts, programs })
}

/// Returns the program and its empty map of sizes. The maps that it shares with the XDP program are pinned in `pins`.
pub fn load_mss_clamp(pins: &Path) -> Result<(OwnedFd, MapData), LoadError> {
    link_mss_clamp(|map| open_shared(pins, map))
}

/// Returns the program with maps of its own, for benchmarks.
pub fn load_private_mss_clamp() -> Result<OwnedFd, LoadError> {
    let private = |map: SharedMap| {
        let failed = |source| LoadError::Map { name: map.name().into(), action: "open", source };
        private_map(map.name())?.fd().as_fd().try_clone_to_owned().map_err(failed)
    };
    link_mss_clamp(private).map(|(program, _)| program)
}

fn link_mss_clamp(
    open: impl Fn(SharedMap) -> Result<OwnedFd, LoadError>,
) -> Result<(OwnedFd, MapData), LoadError> {
    let sizes = private_map(MSS_MAP)?;
    let mut shared = Vec::new();
    for map in [SharedMap::VipSyns, SharedMap::Claims, SharedMap::Flows, SharedMap::FlowSummary] {
        shared.push((map.name(), open(map)?));
    }
    let mut maps = vec![(MSS_MAP, sizes.fd().as_fd())];
    maps.extend(shared.iter().map(|(name, map)| (*name, map.as_fd())));
    Ok((load_alone(MSS_CLAMP, ProgramKind::Tcx, &maps)?, sizes))
}

fn private_map(name: &str) -> Result<MapData, LoadError> {
    let definition =
        parsed(Hook::Xdp)?.maps.get(name).ok_or_else(|| LoadError::Object(format!("no map {name}")))?;
    new_map::new(name, definition.clone(), btf(Hook::Xdp)?)
}

/// Loads a program that uses only these maps and calls no function.
fn load_alone(name: &str, kind: ProgramKind, maps: &[(&str, BorrowedFd<'_>)]) -> Result<OwnedFd, LoadError> {
    let mut object = parsed(Hook::Xdp)?.clone();
    let text_sections = object.functions.keys().map(|(section, _)| *section).collect();
    let definitions = std::mem::take(&mut object.maps);
    object.programs.retain(|other, _| other == name);
    let program_key = object.programs.get(name).map(aya_obj::Program::function_key);
    object.functions.retain(|key, _| Some(*key) == program_key);
    let maps = maps.iter().filter_map(|(name, map)| Some((*name, map.as_raw_fd(), definitions.get(*name)?)));
    object.relocate_maps(maps, &text_sections).map_err(broken)?;
    object.relocate_calls(&text_sections).map_err(broken)?;
    load_one(&object, name, kind, btf(Hook::Xdp)?)
}

/// Loads the named program. Its calls and maps must already be relocated.
pub fn load_one(
    object: &Object,
    name: &str,
    kind: ProgramKind,
    btf: BorrowedFd<'_>,
) -> Result<OwnedFd, LoadError> {
    let program = object.programs.get(name).ok_or_else(|| LoadError::Object(format!("no {name}")))?;
    let function = object
        .functions
        .get(&program.function_key())
        .ok_or_else(|| LoadError::Object(format!("no code of {name}")))?;
    let request = prog_load::ProgramRequest {
        kind,
        name,
        instructions: &function.instructions,
        license: &program.license,
        btf,
        functions: &function.func_info.func_info_bytes(),
        function_size: function.func_info_rec_size as u32,
    };
    let loaded = match prog_load::load(&request) {
        Err((_, log)) if metadata::is_missing(&log) => {
            let instructions = metadata::without(&function.instructions);
            prog_load::load(&prog_load::ProgramRequest { instructions: &instructions, ..request })
        }
        loaded => loaded,
    };
    loaded.map_err(|(source, log)| LoadError::Program { source, log })
}

fn broken(error: impl std::fmt::Display) -> LoadError {
    LoadError::Object(error.to_string())
}

/// A program without a capture gets an invalid descriptor. The kernel rejects it unless specialisation has removed every use.
fn capture_descriptor(spec: &LoadSpec, name: &str) -> RawFd {
    spec.capture.as_ref().map_or(NO_DESCRIPTOR, |parts| parts.map(name).as_raw_fd())
}
