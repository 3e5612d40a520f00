//! Replaces a placeholder function of the compiled program with generated code.

use aya_obj::Function;

use crate::load::instruction::{Code, Instruction};
use crate::load::specialise::remove_unreachable;

/// Appends `generated`, and makes each call of the function at position `placeholder` call it instead.
pub fn replace_placeholder(program: &mut Function, placeholder: usize, generated: Vec<Instruction>) {
    let start = program.instructions.len();
    let mut code = Code(program.instructions.iter().map(Into::into).chain(generated).collect());
    for position in 0..start {
        if code.0[position].is_call() && code.target(position) == Some(placeholder) {
            code.retarget(position, (start - position - 1) as i64);
        }
    }
    remove_unreachable(program, code);
}
