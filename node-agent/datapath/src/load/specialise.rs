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
mod peephole;

use aya_obj::Function;

use super::instruction::Code;
pub use const_propagation::Constants;

/// The program's maps and calls must already be relocated.
pub fn specialise(program: &mut Function, constants: &Constants) {
    let mut code = Code::of(program);
    peephole::address_values(&mut code);
    // Fold constants first. They determine the reachable code, and liveness considers only that code.
    let reached = const_propagation::fold(&mut code, constants);
    let needed = liveness::needed(&code, &reached);
    keep_only(program, code, needed);
    let mut code = Code::of(program);
    peephole::join_pairs(&mut code);
    remove_unreachable(program, code);
}

/// Makes `code` the program's instructions, without the parts and functions that nothing reaches.
pub fn remove_unreachable(program: &mut Function, code: Code) {
    let all = vec![true; code.0.len()];
    keep_only(program, code, all);
}

fn keep_only(program: &mut Function, code: Code, needed: Vec<bool>) {
    let compacted = dead_code::compact(code, needed);
    let functions = &mut program.func_info;
    for function in &mut functions.func_info {
        function.insn_off = compacted.new_positions[function.insn_off as usize];
    }
    // A removed function now begins where the next one does, so keep only the last function at each position.
    functions.func_info.reverse();
    functions.func_info.dedup_by_key(|function| function.insn_off);
    functions.func_info.reverse();
    functions.func_info.retain(|function| (function.insn_off as usize) < compacted.instructions.len());
    functions.num_info = functions.func_info.len() as u32;
    program.instructions = compacted.instructions.into_iter().map(Into::into).collect();
}

#[cfg(test)]
mod tests;
