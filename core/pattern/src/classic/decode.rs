//! Decodes classic BPF into steps with absolute jump targets.

use sluice_plan::match_program::{Operation, Relation};
use sluice_policy::pattern::ClassicInstruction;

pub const SLOTS: usize = 16;

/// A place that holds 32 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell {
    Accumulator,
    Index,
    /// The frame's length, which is never written.
    Length,
    Scratch(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    Cell(Cell),
    Constant(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Copy {
        to: Cell,
        from: Value,
    },
    /// Reads from the frame into the accumulator.
    Load {
        bytes: u8,
        is_indexed: bool,
        offset: u32,
    },
    /// Sets the index to the length of the IPv4 header at `offset`.
    LoadHeaderLength {
        offset: u32,
    },
    /// Changes the accumulator.
    Compute(Operation, Value),
    /// Compares the accumulator.
    Branch {
        relation: Relation,
        right: Value,
        if_true: usize,
        if_false: usize,
    },
    Jump(usize),
    Return(Value),
}

impl Step {
    /// Returns the steps that can follow this one, which is at `position`.
    pub fn successors(self, position: usize) -> impl Iterator<Item = usize> {
        let successors = match self {
            Step::Branch { if_true, if_false, .. } => [Some(if_true), Some(if_false)],
            Step::Jump(target) => [Some(target), None],
            Step::Return(_) => [None, None],
            _ => [Some(position + 1), None],
        };
        successors.into_iter().flatten()
    }
}

pub fn decode(instructions: &[ClassicInstruction]) -> Result<Vec<Step>, String> {
    if instructions.is_empty() {
        return Err("it is empty".into());
    }
    let checked = |(position, instruction): (usize, &ClassicInstruction)| {
        step(position, *instruction)
            .filter(|step| step.successors(position).all(|next| next < instructions.len()))
            .ok_or_else(|| format!("instruction {position} is invalid"))
    };
    instructions.iter().enumerate().map(checked).collect()
}

fn step(
    position: usize,
    ClassicInstruction(code, if_true, if_false, constant): ClassicInstruction,
) -> Option<Step> {
    let code = u8::try_from(code).ok()?;
    let slot = || ((constant as usize) < SLOTS).then_some(Cell::Scratch(constant as u8));
    let copy = |to, from| Step::Copy { to, from: Value::Cell(from) };
    let register = if code & 1 == 0 { Cell::Accumulator } else { Cell::Index };
    let operand = if code & 8 == 0 { Value::Constant(constant) } else { Value::Cell(Cell::Index) };
    let load = |bytes| Step::Load { bytes, is_indexed: code & 0x40 != 0, offset: constant };
    let after = |distance: u8| position + 1 + usize::from(distance);
    // The opcodes are those of libpcap's `pcap/bpf.h`. The low three bits are the class: 4 is arithmetic, and 5 is a jump.
    Some(match code {
        0x00 | 0x01 => Step::Copy { to: register, from: Value::Constant(constant) },
        0x60 | 0x61 => copy(register, slot()?),
        0x80 | 0x81 => copy(register, Cell::Length),
        0x02 | 0x03 => copy(slot()?, register),
        0x07 => copy(Cell::Index, Cell::Accumulator),
        0x87 => copy(Cell::Accumulator, Cell::Index),
        0x20 | 0x40 => load(4),
        0x28 | 0x48 => load(2),
        0x30 | 0x50 => load(1),
        0xb1 => Step::LoadHeaderLength { offset: constant },
        // Negation is a multiplication by -1.
        0x84 => Step::Compute(Operation::Multiply, Value::Constant(u32::MAX)),
        0x05 => Step::Jump((position + 1).checked_add_signed(constant.cast_signed() as isize)?),
        0x06 => Step::Return(Value::Constant(constant)),
        0x16 => Step::Return(Value::Cell(Cell::Accumulator)),
        _ if code & 7 == 4 => Step::Compute(operation(code >> 4)?, operand),
        _ if code & 7 == 5 => Step::Branch {
            relation: relation(code >> 4)?,
            right: operand,
            if_true: after(if_true),
            if_false: after(if_false),
        },
        _ => return None,
    })
}

fn operation(number: u8) -> Option<Operation> {
    Some(match number {
        0 => Operation::Add,
        1 => Operation::Subtract,
        2 => Operation::Multiply,
        3 => Operation::Divide,
        4 => Operation::Or,
        5 => Operation::And,
        6 => Operation::ShiftLeft,
        7 => Operation::ShiftRight,
        9 => Operation::Remainder,
        10 => Operation::Xor,
        _ => return None,
    })
}

fn relation(number: u8) -> Option<Relation> {
    Some(match number {
        1 => Relation::Equal,
        2 => Relation::Above,
        3 => Relation::AtLeast,
        4 => Relation::Overlaps,
        _ => return None,
    })
}
