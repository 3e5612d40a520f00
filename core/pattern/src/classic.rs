//! Translates classic BPF to a match program that returns 1 where libpcap's `bpf_filter` accepts the frame.
//!
//! The steps are: decode the instructions, unroll loops, assign variables to scratch slots, and emit the program.

mod decode;
mod emit;
mod unroll;
mod variables;

use sluice_plan::match_program::{MAX_SIZE, Program};
use sluice_policy::pattern::ClassicInstruction;

/// The maximum number of headers that `protochain` skips. A frame with a longer chain does not match the expression.
pub const MAX_ROUNDS: usize = 8;
/// The maximum number of variables of a translated program. The BPF stack of Linux 6.1 has no room for more.
pub const MAX_VARIABLES: usize = 10;

/// # Errors
/// Returns the problem and the fix if the program is malformed or too large.
pub fn translate(instructions: &[ClassicInstruction]) -> Result<Program, String> {
    let steps = decode::decode(instructions).and_then(|steps| unroll::unroll(&steps));
    let steps = steps.map_err(|problem| {
        format!("libpcap's program is not supported, because {problem}; rewrite the expression")
    })?;
    let variables = variables::assign(&steps).ok_or_else(|| {
        format!("the expression needs more than {MAX_VARIABLES} intermediate values at once; nest its arithmetic less deeply")
    })?;
    let program = emit::emit(&steps, &variables);
    match program.size() {
        size if size > MAX_SIZE => Err(format!(
            "the expression needs {size} eBPF instructions, and a node's limit is {MAX_SIZE}; remove some of its terms"
        )),
        _ => Ok(program),
    }
}

#[cfg(test)]
mod tests;
