//! Match programs: the instruction set into which the operator compiles `dns`, `p0f` and `pcap` matches.
//!
//! A program reads one frame and returns a word with a bit for each pattern that matches. Every load is bounds-checked and every
//! jump goes forward, so a program always ends. The agent translates programs to eBPF.
//!
//! # Writing programs that verify quickly
//! The kernel's verifier walks every path, and merges two paths only if it knows the same about their live variables. A variable
//! that feeds a load's address or a later comparison should therefore be unknown to it where paths join. Inputs are unknown, and
//! so is [`Builder::opaque_zero`]. Comparing a variable teaches the verifier its range, so compare a copy that is not used again.

mod builder;
mod display;
mod run;
mod validate;

use serde::{Deserialize, Serialize};

pub use builder::{Builder, Label};
pub use run::Layers;
pub use validate::{InvalidProgram, MAX_SIZE};

/// The maximum number of variables in a program. Each one beyond the first three takes BPF stack space, and Linux 6.1 has room for seven.
pub const VARIABLES: usize = 10;
/// A load that ends beyond this offset fails, whatever the frame's length.
pub const MAX_LOAD_END: u64 = 0xffff;

/// A 64-bit variable. The first four begin with the program's inputs, and the others with 0. Low numbers are the fastest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Var(pub u8);

impl Var {
    /// The offset of the IP header.
    pub const NETWORK: Var = Var(0);
    /// The offset of the transport header.
    pub const TRANSPORT: Var = Var(1);
    /// The offset at which the IP packet ends.
    pub const END: Var = Var(2);
    /// The length of the frame. It is the only input with a meaning for frames without a transport header.
    pub const LENGTH: Var = Var(3);
    pub const INPUTS: usize = 4;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operand {
    Var(Var),
    Constant(u64),
}

impl From<Var> for Operand {
    fn from(variable: Var) -> Operand {
        Operand::Var(variable)
    }
}

impl From<u64> for Operand {
    fn from(constant: u64) -> Operand {
        Operand::Constant(constant)
    }
}

/// Unsigned, wrapping arithmetic as in eBPF. Dividing by a variable that is 0 gives 0, and the remainder is then the dividend.
/// A shift by a variable uses its count modulo the width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    Move,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    And,
    Or,
    Xor,
    ShiftLeft,
    ShiftRight,
}

/// An unsigned comparison of 64 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    Equal,
    NotEqual,
    Below,
    AtMost,
    Above,
    AtLeast,
    /// The two sides have a bit in common.
    Overlaps,
}

/// Plans encode this type by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Instruction {
    /// Reads a big-endian number of 1, 2, 4 or 8 bytes at `base + offset`. The program returns 0 if the frame ends before.
    Load {
        to: Var,
        bytes: u8,
        base: Option<Var>,
        offset: u32,
    },
    /// `to = to OPERATION operand`. If `is_32`, the operation takes the low halves and clears the result's high half.
    Compute {
        operation: Operation,
        is_32: bool,
        to: Var,
        operand: Operand,
    },
    /// `target` is the position of a later instruction.
    JumpIf {
        left: Var,
        relation: Relation,
        right: Operand,
        target: u32,
    },
    Jump {
        target: u32,
    },
    Return(Operand),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    pub instructions: Vec<Instruction>,
}

impl Instruction {
    pub fn target(self) -> Option<usize> {
        match self {
            Instruction::JumpIf { target, .. } | Instruction::Jump { target } => Some(target as usize),
            Instruction::Load { .. } | Instruction::Compute { .. } | Instruction::Return(_) => None,
        }
    }

    /// Whether the next instruction can follow this one.
    pub fn falls_through(self) -> bool {
        !matches!(self, Instruction::Jump { .. } | Instruction::Return(_))
    }

    /// Returns the variables that it reads or writes.
    pub fn variables(self) -> impl Iterator<Item = Var> {
        let operands = match self {
            Instruction::Load { to, base, .. } => [Some(to.into()), base.map(Operand::Var)],
            Instruction::Compute { to: left, operand: right, .. }
            | Instruction::JumpIf { left, right, .. } => [Some(left.into()), Some(right)],
            Instruction::Return(operand) => [Some(operand), None],
            Instruction::Jump { .. } => [None, None],
        };
        operands.into_iter().filter_map(|operand| match operand? {
            Operand::Var(variable) => Some(variable),
            Operand::Constant(_) => None,
        })
    }
}
