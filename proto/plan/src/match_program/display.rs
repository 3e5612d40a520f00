//! Prints programs in the notation of the kernel's verifier.

use std::fmt::{self, Display, Formatter};

use crate::match_program::{Instruction, Operand, Operation, Program, Relation, Var};

/// One numbered instruction per line.
impl Display for Program {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut numbered = self.instructions.iter().enumerate();
        numbered.try_for_each(|(position, instruction)| writeln!(f, "{position:>4}: {instruction}"))
    }
}

impl Display for Instruction {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match *self {
            Instruction::Load { to, bytes, base, offset } => {
                let base = base.map_or_default(|base| format!("{base} + "));
                write!(f, "{to} = be{} frame[{base}{offset}]", u32::from(bytes) * 8)
            }
            Instruction::Compute { operation, is_32, to, operand } => {
                let width = if is_32 { " (32 bits)" } else { "" };
                write!(f, "{to} {}= {operand}{width}", operator(operation))
            }
            Instruction::JumpIf { left, relation, right, target } => {
                write!(f, "if {left} {} {right} goto {target}", comparison(relation))
            }
            Instruction::Jump { target } => write!(f, "goto {target}"),
            Instruction::Return(result) => write!(f, "return {result}"),
        }
    }
}

impl Display for Var {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.0)
    }
}

impl Display for Operand {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Operand::Var(variable) => variable.fmt(f),
            Operand::Constant(constant @ ..256) => constant.fmt(f),
            Operand::Constant(constant) => write!(f, "{constant:#x}"),
        }
    }
}

fn operator(operation: Operation) -> &'static str {
    match operation {
        Operation::Move => "",
        Operation::Add => "+",
        Operation::Subtract => "-",
        Operation::Multiply => "*",
        Operation::Divide => "/",
        Operation::Remainder => "%",
        Operation::And => "&",
        Operation::Or => "|",
        Operation::Xor => "^",
        Operation::ShiftLeft => "<<",
        Operation::ShiftRight => ">>",
    }
}

fn comparison(relation: Relation) -> &'static str {
    match relation {
        Relation::Equal => "==",
        Relation::NotEqual => "!=",
        Relation::Below => "<",
        Relation::AtMost => "<=",
        Relation::Above => ">",
        Relation::AtLeast => ">=",
        Relation::Overlaps => "&",
    }
}
