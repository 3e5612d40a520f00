//! Creates the maps of benchmark programs, and loads and runs those programs.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use sluice_abi::MapShape;
use sluice_plan::Hook;

use crate::bpf;
use crate::load::assembler::Assembler;
use crate::load::{LoadError, ProgramKind, ProgramRequest, load_program, prepared_btf, test_run};
use crate::test_run::{RunError, XdpAction};

/// `BPF_MAP_TYPE_ARRAY`.
const ARRAY: u32 = 2;

pub fn new_map(name: &str, kind: u32, value: usize, entries: u32) -> Result<OwnedFd, LoadError> {
    let shape = MapShape { kind, key: 4, value: value as u32, entries, flags: 0, inner: None };
    bpf::create_map(name, &shape).map_err(|source| LoadError::Map {
        name: name.into(),
        action: "create",
        source,
    })
}

/// Creates an array with these elements.
pub fn new_array(name: &str, values: &[u8], value_size: usize) -> Result<OwnedFd, LoadError> {
    let count = (values.len() / value_size) as u32;
    let map = new_map(name, ARRAY, value_size, count)?;
    let keys = Vec::from_iter(0..count);
    let filled = bpf::update_batch(map.as_fd(), bytemuck::cast_slice(&keys), values, count);
    filled.map_err(|source| LoadError::Map { name: name.into(), action: "fill", source })?;
    Ok(map)
}

pub fn load(code: Assembler) -> Result<OwnedFd, LoadError> {
    let instructions = &Vec::from_iter(code.finish().into_iter().flatten().map(Into::into));
    let request = ProgramRequest {
        kind: ProgramKind::Xdp,
        name: "measure",
        instructions,
        license: c"Dual MIT/GPL",
        btf: prepared_btf(Hook::Xdp)?,
        functions: &[],
        function_size: 0,
    };
    load_program(&request).map_err(|(source, log)| LoadError::Program { source, log })
}

pub fn repeat_run(
    program: BorrowedFd<'_>,
    frame: &[u8],
    repeat: u32,
    ingress: u32,
) -> Result<XdpAction, RunError> {
    let result = test_run(program, frame, &mut [], repeat, Some(ingress)).map_err(RunError::Run)?;
    XdpAction::try_from(result.action)
}
