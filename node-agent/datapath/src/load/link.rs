//! Links the programs of the object file to their maps and to the generated code, and loads them.

use std::collections::{BTreeMap, HashSet};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};

use aya::maps::MapData;
use aya_obj::Object;
use sluice_plan::{Hook, NodePlan};

use super::elf_cache::{btf, parsed};
use super::fast_path::FastPath;
use super::prog_load::ProgramKind;
use super::spec::LoadSpec;
use super::specialise::{Constants, specialise};
use super::{match_programs, metadata, new_map, prog_load, vlan_metadata};
use crate::error::LoadError;
use crate::object::{
    BALANCE_PROGRAM, CAPTURE_MAPS, EXCEPTIONS_MAP, MARK_PROGRAM, RODATA, TRACE_PROGRAMS, program,
};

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
    let mut object = parsed(Hook::Xdp)?.clone();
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
    let mut whole = parsed(Hook::Xdp)?.clone();
    let text = whole.functions.keys().map(|(section, _)| *section).collect();
    let definition = whole.maps.remove(EXCEPTIONS_MAP);
    let definition = definition.ok_or_else(|| LoadError::Object(format!("no map {EXCEPTIONS_MAP}")))?;
    let counts = new_map::new(EXCEPTIONS_MAP, definition.clone(), btf(Hook::Xdp)?)?;
    let mut programs = Vec::new();
    for name in TRACE_PROGRAMS {
        let mut object = whole.clone();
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
