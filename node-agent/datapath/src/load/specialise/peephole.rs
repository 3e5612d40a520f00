//! Rewrites neighbouring instructions.

use sluice_abi::fast_path::DIRECT_VALUE;

use crate::load::instruction::{BY_REGISTER, Code, Instruction, MAP_VALUE, class, op};

/// Makes each marked load of a map yield the address of its value. The mark is `register ^= DIRECT_VALUE` after the load.
pub fn address_values(code: &mut Code) {
    const LOAD_SLOTS: usize = 2;
    for position in LOAD_SLOTS..code.0.len() {
        let instruction = code.0[position];
        let is_mark = instruction.code == class::ALU64 | op::XOR && instruction.imm == DIRECT_VALUE;
        let load = position - LOAD_SLOTS;
        if is_mark && code.0[load].is_wide() {
            code.0[load].src = MAP_VALUE;
            code.0[position] = Instruction::NOTHING;
        }
    }
}

/// Joins pairs that the compiler emits because it targets the first version of the instruction set.
/// The second instruction of each joined pair becomes a jump to the next one.
pub fn join_pairs(code: &mut Code) {
    let mut is_target = vec![false; code.0.len() + 1];
    for target in (0..code.0.len()).filter_map(|position| code.target(position)) {
        is_target[target.min(code.0.len())] = true;
    }
    for position in (1..code.0.len()).filter(|position| !is_target[*position]) {
        if let Some(instruction) = joined(code.0[position - 1], code.0[position]) {
            code.0[position - 1] = instruction;
            code.0[position] = Instruction::NOTHING;
        }
    }
}

/// Returns one instruction with the effect of both, if there is one.
fn joined(first: Instruction, second: Instruction) -> Option<Instruction> {
    let shift =
        |operation| Instruction { code: class::ALU64 | operation, dst: first.dst, src: 0, off: 0, imm: 32 };
    // The two shifts clear the upper half, as a 32-bit move does.
    if first == shift(op::LSH) && second == shift(op::RSH) {
        return Some(Instruction {
            code: class::ALU | op::MOV | BY_REGISTER,
            src: first.dst,
            imm: 0,
            ..first
        });
    }
    let is_branch_over_jump = first.is_branch() && first.off == 1 && second.is_jump();
    if !is_branch_over_jump {
        return None;
    }
    let code = first.code & !op::ALL | opposite(first.op())?;
    Some(Instruction { code, off: second.off.checked_add(1)?, ..first })
}

/// Returns the comparison that holds exactly when this one fails.
fn opposite(comparison: u8) -> Option<u8> {
    Some(match comparison {
        op::JEQ => op::JNE,
        op::JNE => op::JEQ,
        op::JGT => op::JLE,
        op::JLE => op::JGT,
        op::JGE => op::JLT,
        op::JLT => op::JGE,
        op::JSGT => op::JSLE,
        op::JSLE => op::JSGT,
        op::JSGE => op::JSLT,
        op::JSLT => op::JSGE,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jump(operation: u8, off: i16) -> Instruction {
        Instruction { code: class::JMP | operation, dst: 0, src: 0, off, imm: 0 }
    }

    #[test]
    fn a_branch_over_a_jump_is_inverted_unless_the_jump_is_a_target() {
        let (pair, exit) = ([jump(op::JGT, 1), jump(op::JA, 1)], jump(op::EXIT, 0));
        let mut code = Code([pair, [exit; 2]].concat());
        join_pairs(&mut code);
        assert_eq!(code.0, [jump(op::JLE, 2), Instruction::NOTHING, exit, exit]);

        let targeted = [&[jump(op::JEQ, 1)][..], &pair, &[exit; 2]].concat();
        let mut code = Code(targeted.clone());
        join_pairs(&mut code);
        assert_eq!(code.0, targeted);
    }
}
