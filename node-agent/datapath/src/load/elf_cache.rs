//! Parses the embedded ELF object once per process and loads its programs into the kernel.
//!
//! aya's loader parses the kernel's BTF on every load. That takes longer than all other steps together, and a program without
//! CO-RE relocations does not need it. The object is therefore parsed with aya-obj and loaded here.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::{LazyLock, OnceLock};

use aya::maps::MapData;
use aya_obj::Object;
use sluice_abi::{Config, table};
use sluice_plan::{Hook, NodePlan};

use super::fast_path::FastPath;
use super::prog_load::ProgramKind;
use super::specialise::{Constants, specialise};
use super::{LoadError, LoadSpec, match_programs, metadata, new_map, prog_load, vlan_metadata};
use crate::object::RODATA;
use crate::object::{BALANCE_PROGRAM, CAPTURE_MAPS, EXCEPTIONS_MAP, MARK_PROGRAM, TRACE_PROGRAMS, program};

/// One for XDP, one for tcx.
static SOURCES: [Source; 2] = [
    Source { parsed: LazyLock::new(|| parse(Hook::Xdp)), btf: OnceLock::new() },
    Source { parsed: LazyLock::new(|| parse(Hook::TcIngress)), btf: OnceLock::new() },
];

struct Source {
    parsed: LazyLock<Result<Object, String>>,
    btf: OnceLock<OwnedFd>,
}

fn source(hook: Hook) -> &'static Source {
    &SOURCES[usize::from(hook != Hook::Xdp)]
}

fn parse(hook: Hook) -> Result<Object, String> {
    let mut object = Object::parse(crate::object::object(hook)).map_err(|error| error.to_string())?;
    if let Some(features) = aya::features().btf() {
        object.fixup_and_sanitize_btf(features).map_err(|error| error.to_string())?;
    }
    // The plan's tables have the names of their sections.
    let maps = std::mem::take(&mut object.maps).into_iter();
    object.maps =
        maps.map(|(section, map)| (table_of(&section).map_or(section, str::to_owned), map)).collect();
    // Source lines are most of what would be copied and relocated for each load, and the kernel has no use for them.
    for function in object.functions.values_mut() {
        function.line_info.line_info.clear();
    }
    Ok(object)
}

fn table_of(section: &str) -> Option<&'static str> {
    let name = section.strip_prefix(table::SECTION)?;
    table::NAMES.into_iter().find(|table| *table == name)
}

/// A copy of the object with these constants.
pub fn object(hook: Hook, config: &Config) -> Result<Object, LoadError> {
    let mut object = source(hook).parsed.clone().map_err(LoadError::Object)?;
    let others: Vec<_> = TRACE_PROGRAMS.iter().filter_map(|name| object.programs.remove(*name)).collect();
    others.iter().for_each(|other| _ = object.functions.remove(&other.function_key()));
    object.maps.remove(EXCEPTIONS_MAP);
    let constants = HashMap::from([("CONFIG", (bytemuck::bytes_of(config), true))]);
    object.patch_map_data(constants).map_err(broken)?;
    Ok(object)
}

/// Returns the definition of a map in the XDP object.
pub fn definition(name: &str) -> Result<aya_obj::Map, LoadError> {
    let object = source(Hook::Xdp).parsed.as_ref().map_err(|error| LoadError::Object(error.clone()))?;
    object.maps.get(name).cloned().ok_or_else(|| LoadError::Object(format!("no map {name}")))
}

/// The object's types in the kernel, which the verifier needs for functions that it checks on their own.
pub fn btf(hook: Hook) -> Result<BorrowedFd<'static>, LoadError> {
    let Source { parsed, btf } = source(hook);
    if let Some(fd) = btf.get() {
        return Ok(fd.as_fd());
    }
    let object = parsed.as_ref().map_err(|error| LoadError::Object(error.clone()))?;
    let types = object.btf.as_ref().ok_or_else(|| LoadError::Object("it has no BTF".into()))?;
    let fd = prog_load::load_btf(&types.to_bytes()).map_err(|source| LoadError::Map {
        name: "BTF".into(),
        action: "load",
        source,
    })?;
    Ok(btf.get_or_init(|| fd).as_fd())
}

/// Links the program to its maps, specialises it, adds the generated code and loads it.
pub fn load_program(
    plan: &NodePlan,
    spec: &LoadSpec,
    object: &mut Object,
    maps: &BTreeMap<String, MapData>,
    btf: BorrowedFd<'_>,
    fast_path: Option<&FastPath>,
) -> Result<OwnedFd, LoadError> {
    let text = object.functions.keys().map(|(section, _)| *section).collect();
    // The map definitions are looked up by section, so they must be the object's own.
    let definitions = std::mem::take(&mut object.maps);
    let descriptors = maps.iter().map(|(name, map)| (name.as_str(), map.fd().as_fd().as_raw_fd()));
    let by_name = descriptors
        .chain(CAPTURE_MAPS.map(|name| (name, capture_descriptor(spec, name))))
        .filter_map(|(name, descriptor)| Some((name, descriptor, definitions.get(name)?)));
    let program = program(spec.hook);
    let balancer = object.programs.get(BALANCE_PROGRAM).map(aya_obj::Program::function_key);
    object.programs.retain(|name, _| name == program);
    object.relocate_maps(by_name, &text).map_err(broken)?;
    object.relocate_calls(&text).map_err(broken)?;
    let mut balancer = balancer.and_then(|key| object.functions.remove(&key));
    if let (Some(map), Some(definition)) = (maps.get(RODATA), definitions.get(RODATA))
        && let Some(function) = object.programs.get(program).map(aya_obj::Program::function_key)
        && let Some(function) = object.functions.get_mut(&function)
    {
        let constants = Constants { map: map.fd().as_fd().as_raw_fd(), bytes: definition.data() };
        specialise(function, &constants);
        if spec.bound_to.is_some() {
            vlan_metadata::link(&mut function.instructions);
        }
        match_programs::link_capture(function, object.btf.as_ref(), spec)?;
        let programs = match_programs::link(function, object.btf.as_ref(), &plan.filters.tables, spec)?;
        if let Some(fast_path) = fast_path {
            balancer.iter_mut().for_each(|balancer| specialise(balancer, &constants));
            let balancer = balancer.as_ref().map_or(&[][..], |balancer| &balancer.instructions);
            fast_path.prepend(function, maps, object.btf.as_ref(), balancer, programs)?;
        }
    }
    let kind = match spec.hook {
        Hook::Xdp => spec.bound_to.map_or(ProgramKind::Xdp, ProgramKind::BoundXdp),
        Hook::TcIngress | Hook::TcEgress => ProgramKind::Tcx,
    };
    load_one(object, program, kind, btf)
}

/// The program behind XDP, which has no maps.
pub fn load_mark_program() -> Result<OwnedFd, LoadError> {
    let mut object = source(Hook::Xdp).parsed.clone().map_err(LoadError::Object)?;
    object.programs.retain(|name, _| name == MARK_PROGRAM);
    object.relocate_calls(&HashSet::new()).map_err(broken)?;
    load_one(&object, MARK_PROGRAM, ProgramKind::Tcx, btf(Hook::Xdp)?)
}

pub struct TracePrograms {
    /// That they count in.
    pub counts: MapData,
    /// By trace point.
    pub programs: Vec<(&'static str, OwnedFd)>,
}

pub fn load_trace_programs() -> Result<TracePrograms, LoadError> {
    let mut parsed = source(Hook::Xdp).parsed.clone().map_err(LoadError::Object)?;
    let text = parsed.functions.keys().map(|(section, _)| *section).collect();
    let definition = parsed.maps.remove(EXCEPTIONS_MAP);
    let definition = definition.ok_or_else(|| LoadError::Object(format!("no map {EXCEPTIONS_MAP}")))?;
    let counts = new_map::new(EXCEPTIONS_MAP, definition.clone(), btf(Hook::Xdp)?)?;
    let mut programs = Vec::new();
    for name in TRACE_PROGRAMS {
        let mut object = parsed.clone();
        object.programs.retain(|other, _| other == name);
        let own = object.programs.get(name).map(aya_obj::Program::function_key);
        object.functions.retain(|key, _| Some(*key) == own);
        let map = (EXCEPTIONS_MAP, counts.fd().as_fd().as_raw_fd(), &definition);
        object.relocate_maps([map].into_iter(), &text).map_err(broken)?;
        object.relocate_calls(&text).map_err(broken)?;
        programs.push((name, load_one(&object, name, ProgramKind::RawTracepoint, btf(Hook::Xdp)?)?));
    }
    Ok(TracePrograms { counts, programs })
}

/// The program of that name, whose calls and maps are relocated.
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
    spec.capture.as_ref().map_or(-1, |parts| parts.map(name).as_raw_fd())
}
