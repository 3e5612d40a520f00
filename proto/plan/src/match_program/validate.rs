//! Checks that a program is well-formed, and bounds the size of its translation.

use crate::match_program::{Instruction, Operand, Operation, Program, VARIABLES, Var};

/// The limit on [`Program::size`] for all programs of a node together.
pub const MAX_SIZE: usize = 32_000;
/// Variables that every translation keeps in registers.
const IN_REGISTERS: u8 = 3;
/// The most eBPF instructions that a load and its bounds check take.
const LOAD_INSTRUCTIONS: usize = 11;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("instruction {position}: {problem}")]
pub struct InvalidProgram {
    pub position: usize,
    pub problem: &'static str,
}

impl Program {
    /// # Errors
    /// Returns the first instruction that [`Program::run`] or the kernel would not accept.
    pub fn validate(&self) -> Result<(), InvalidProgram> {
        let count = self.instructions.len();
        if self.instructions.last().is_none_or(|last| last.falls_through()) {
            return Err(InvalidProgram { position: count, problem: "the program ends without a result" });
        }
        let mut is_reached = vec![false; count];
        is_reached[0] = true;
        for (position, &instruction) in self.instructions.iter().enumerate() {
            let invalid = |problem| Err(InvalidProgram { position, problem });
            if !is_reached[position] {
                return invalid("it is unreachable");
            }
            if instruction.target().is_some_and(|target| target <= position || target >= count) {
                return invalid("the jump does not go to a later instruction");
            }
            if let Some(problem) = bad_operand(instruction) {
                return invalid(problem);
            }
            if let Some(target) = instruction.target() {
                is_reached[target] = true;
            }
            if instruction.falls_through() {
                is_reached[position + 1] = true;
            }
        }
        Ok(())
    }

    /// Returns an upper bound on the number of eBPF instructions that the program becomes.
    pub fn size(&self) -> usize {
        const ENTRY_AND_EXIT: usize = 8 + VARIABLES;
        ENTRY_AND_EXIT + self.instructions.iter().map(|instruction| size(*instruction)).sum::<usize>()
    }
}

/// Returns the problem with the instruction's operands, if it has one.
fn bad_operand(instruction: Instruction) -> Option<&'static str> {
    if instruction.variables().any(|variable| usize::from(variable.0) >= VARIABLES) {
        return Some("the variable does not exist");
    }
    match instruction {
        Instruction::Load { bytes, .. } if ![1, 2, 4, 8].contains(&bytes) => {
            Some("a load has 1, 2, 4 or 8 bytes")
        }
        Instruction::Compute { operation, is_32, operand: Operand::Constant(constant), .. } => {
            let width = if is_32 { 32 } else { 64 };
            match operation {
                _ if is_32 && constant > u32::MAX.into() => Some("the constant exceeds 32 bits"),
                Operation::Divide | Operation::Remainder if constant == 0 => Some("it divides by 0"),
                Operation::ShiftLeft | Operation::ShiftRight if constant >= width => {
                    Some("the shift is too long")
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// Returns the most eBPF instructions that this one becomes.
fn size(instruction: Instruction) -> usize {
    // A variable on the stack needs a load or a store, and a constant beyond 32 bits a load of two instructions.
    let spill = |variable: Var| if variable.0 < IN_REGISTERS { 0 } else { 1 };
    let fetch = |operand| match operand {
        Operand::Var(variable) => spill(variable),
        Operand::Constant(constant) => {
            if i32::try_from(constant).is_ok() {
                0
            } else {
                2
            }
        }
    };
    match instruction {
        Instruction::Load { to, base, .. } => LOAD_INSTRUCTIONS + spill(to) + base.map_or(0, spill),
        Instruction::Compute { to, operand, .. } => 1 + 2 * spill(to) + fetch(operand),
        Instruction::JumpIf { left, right, .. } => 1 + spill(left) + fetch(right),
        Instruction::Jump { .. } => 1,
        Instruction::Return(result) => 2 + fetch(result),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_programs_are_rejected() {
        let done = Instruction::Return(0.into());
        let compute = |operation, constant: u64| Instruction::Compute {
            operation,
            is_32: true,
            to: Var(0),
            operand: constant.into(),
        };
        for (instructions, problem) in [
            (vec![], "ends without"),
            (vec![compute(Operation::Add, 1)], "ends without"),
            (vec![done, done], "unreachable"),
            (vec![Instruction::Jump { target: 0 }], "later instruction"),
            (vec![Instruction::Jump { target: 2 }, done], "later instruction"),
            (vec![Instruction::Return(Var(VARIABLES as u8).into())], "does not exist"),
            (vec![Instruction::Load { to: Var(0), bytes: 3, base: None, offset: 0 }, done], "a load has"),
            (vec![compute(Operation::Divide, 0), done], "divides by 0"),
            (vec![compute(Operation::ShiftLeft, 32), done], "shift"),
            (vec![compute(Operation::Add, 1 << 32), done], "exceeds 32 bits"),
        ] {
            let error = Program { instructions }.validate().unwrap_err();
            assert!(error.problem.contains(problem), "{error}");
        }
    }
}
