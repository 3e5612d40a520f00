//! Loads the root program, which only jumps to the program in its slot.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use sluice_abi::MapShape;
use sluice_plan::Hook;

use super::assembler::{Assembler, Operand::Constant};
use super::elf_cache;
use super::functions::type_of;
use super::instruction::{argument, op};
use super::prog_load::{self, ProgramKind, ProgramRequest};
use crate::error::LoadError;
use crate::{bpf, object};

const SLOT: MapShape =
    MapShape { kind: bpf::MAP_TYPE_PROG_ARRAY, key: 4, value: 4, entries: 1, flags: 0, inner: None };
const TAIL_CALL: i32 = 12;
const XDP_PASS: u32 = 2;

/// Returns the program and its empty slot. The program passes every packet while the slot is empty.
pub fn load_root() -> Result<(OwnedFd, OwnedFd), LoadError> {
    let failed = |source| LoadError::Map { name: "SLOT".into(), action: "create", source };
    let slot = bpf::create_map("SLOT", &SLOT).map_err(failed)?;
    let mut code = Assembler::default();
    // With a constant map and index, the kernel patches a direct jump into the machine code.
    code.load_map(argument::SECOND, slot.as_fd().as_raw_fd());
    code.compute(op::MOV, argument::THIRD, Constant(0));
    code.call_helper(TAIL_CALL);
    code.exit(Constant(XDP_PASS));
    let instructions: Vec<_> = code.finish().into_iter().flatten().map(Into::into).collect();
    // xdpdump attaches only to a program with a type.
    let name = object::program(Hook::Xdp);
    let type_id = type_of(elf_cache::parsed(Hook::Xdp)?.btf.as_ref(), name);
    let type_id = type_id.ok_or_else(|| LoadError::Object(format!("no type of {name}")))?;
    // A `bpf_func_info` has the position of the function's first instruction, and its type.
    let function = [0, type_id];
    // The slot accepts only programs with the root's attach type and multi-buffer support.
    let program = prog_load::load(&ProgramRequest {
        kind: ProgramKind::Xdp,
        name,
        instructions: &instructions,
        license: c"Dual MIT/GPL",
        btf: elf_cache::btf(Hook::Xdp)?,
        functions: bytemuck::bytes_of(&function),
        function_size: size_of_val(&function) as u32,
    });
    Ok((program.map_err(|(source, log)| LoadError::Program { source, log })?, slot))
}
