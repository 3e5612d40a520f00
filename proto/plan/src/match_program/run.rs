//! Runs a program in user space, which the agent's self-test and the compilers' tests need.

use crate::match_program::{
    Instruction, MAX_LOAD_END, Operand, Operation, Program, Relation, VARIABLES, Var,
};

/// The inputs of a program, as offsets in the frame.
#[derive(Clone, Copy, Debug, Default)]
pub struct Layers {
    pub network: usize,
    pub transport: usize,
    pub end: usize,
}

impl Program {
    /// Returns the result for a frame. The program must be [valid](Program::validate).
    pub fn run(&self, frame: &[u8], Layers { network, transport, end }: Layers) -> u64 {
        let mut values = [0; VARIABLES];
        values[..Var::INPUTS]
            .copy_from_slice(&[network, transport, end, frame.len()].map(|input| input as u64));
        let mut next = 0;
        loop {
            let value = |operand: Operand| match operand {
                Operand::Var(variable) => values[usize::from(variable.0)],
                Operand::Constant(constant) => constant,
            };
            next += 1;
            match self.instructions[next - 1] {
                Instruction::Load { to, bytes, base, offset } => {
                    let start = base.map_or(0, |base| value(base.into())).wrapping_add(offset.into());
                    let Some(number) = load(frame, start, bytes) else { return 0 };
                    values[usize::from(to.0)] = number;
                }
                Instruction::Compute { operation, is_32, to, operand } => {
                    values[usize::from(to.0)] = compute(operation, is_32, value(to.into()), value(operand));
                }
                Instruction::JumpIf { left, relation, right, target } => {
                    if holds(value(left.into()), relation, value(right)) {
                        next = target as usize;
                    }
                }
                Instruction::Jump { target } => next = target as usize,
                Instruction::Return(result) => return value(result),
            }
        }
    }
}

fn load(frame: &[u8], start: u64, bytes: u8) -> Option<u64> {
    let end = start.checked_add(bytes.into()).filter(|end| *end <= MAX_LOAD_END)?;
    let big_endian = frame.get(start as usize..end as usize)?;
    Some(big_endian.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn compute(operation: Operation, is_32: bool, left: u64, right: u64) -> u64 {
    let width = if is_32 { 32 } else { 64 };
    let mask = u64::MAX >> (64 - width);
    let left = left & mask;
    let right = right & mask;
    mask & match operation {
        Operation::Move => right,
        Operation::Add => left.wrapping_add(right),
        Operation::Subtract => left.wrapping_sub(right),
        Operation::Multiply => left.wrapping_mul(right),
        Operation::Divide => left.checked_div(right).unwrap_or(0),
        Operation::Remainder => left.checked_rem(right).unwrap_or(left),
        Operation::And => left & right,
        Operation::Or => left | right,
        Operation::Xor => left ^ right,
        Operation::ShiftLeft => left << (right % width),
        Operation::ShiftRight => left >> (right % width),
    }
}

fn holds(left: u64, relation: Relation, right: u64) -> bool {
    match relation {
        Relation::Equal => left == right,
        Relation::NotEqual => left != right,
        Relation::Below => left < right,
        Relation::AtMost => left <= right,
        Relation::Above => left > right,
        Relation::AtLeast => left >= right,
        Relation::Overlaps => left & right != 0,
    }
}
