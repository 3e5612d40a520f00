//! Joins the fast path and the pipeline into the XDP program's first function.
//!
//! The object's entry point only calls the pipeline. Replacing it saves that call and its stack frame.

use aya_obj::Function;
use aya_obj::btf::Btf;

use super::assembler::Assembler;
use super::functions::type_of;
use super::instruction::{Instruction, argument};
use crate::error::LoadError;

/// Makes the pipeline the first function of a relocated program. It keeps the entry point's name and type, which tracers need.
pub fn remove_placeholder(program: &mut Function, btf: Option<&Btf>) -> Result<(), LoadError> {
    let functions = &mut program.func_info.func_info;
    if functions.get(1).map(|second| second.type_id) != type_of(btf, "pipeline") {
        return Err(LoadError::Object("the pipeline does not follow the entry point".into()));
    }
    // The pipeline begins where the entry point ends.
    let length = functions.remove(1).insn_off;
    for function in &mut functions[1..] {
        function.insn_off -= length;
    }
    program.func_info.num_info -= 1;
    program.instructions.drain(..length as usize);
    Ok(())
}

/// Returns the code that stands in for a missing fast path. It tells the pipeline to begin at the first entry.
pub fn without_fast_path() -> Vec<Instruction> {
    let mut code = Assembler::default();
    code.set(argument::SECOND, 0);
    code.finish().unwrap_or_default()
}

/// Inserts code that falls through into the pipeline.
pub fn prepend(program: &mut Function, code: Vec<Instruction>) {
    for function in &mut program.func_info.func_info[1..] {
        function.insn_off += code.len() as u32;
    }
    program.instructions.splice(..0, code.into_iter().map(Into::into));
}
