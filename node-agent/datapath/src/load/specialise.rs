//! Specialises the program's bytecode by folding a plan's constants into it.
//!
//! The verifier knows the values in `.rodata` and removes the branches that they decide. It keeps the loads and comparisons
//! before those branches, and every packet would execute them all.
//!
//! This pass runs before the kernel sees the program. It propagates constants through registers, resolves constant branches, and
//! removes unused and unreachable instructions. The result treats every packet the same way as the original, and its program tag
//! also covers the constants.

mod const_propagation;
mod dead_code;
mod liveness;

use aya_obj::Function;

use super::instruction::Code;
pub use const_propagation::Constants;

/// For a program whose maps and calls are relocated.
pub fn specialise(program: &mut Function, constants: &Constants) {
    let mut code = Code(program.instructions.iter().map(Into::into).collect());
    // Numbers first: they decide what is reached, and only of that it matters what it reads.
    let reached = const_propagation::fold(&mut code, constants);
    let needed = liveness::needed(&code, &reached);
    let compacted = dead_code::compact(code, needed);
    program.instructions = compacted.instructions.into_iter().map(Into::into).collect();
    let functions = &mut program.func_info;
    functions.func_info.retain(|function| reached[function.insn_off as usize]);
    for function in &mut functions.func_info {
        function.insn_off = compacted.places[function.insn_off as usize];
    }
    functions.num_info = functions.func_info.len() as u32;
}

#[cfg(test)]
mod tests;
