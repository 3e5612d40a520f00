//! Decodes classic BPF into steps with absolute jump targets.

use sluice_plan::match_program::{Operation, Relation};
use sluice_policy::pattern::ClassicInstruction;

pub const SLOTS: usize = 16;

// An opcode is a combination of the following values, which are those of libpcap's `pcap/bpf.h`.

// The class of the instruction.
const CLASS_MASK: u8 = 0x07;
const LOAD: u8 = 0x00;
const LOAD_INDEX: u8 = 0x01;
const STORE: u8 = 0x02;
const STORE_INDEX: u8 = 0x03;
const ARITHMETIC: u8 = 0x04;
const JUMP: u8 = 0x05;
const RETURN: u8 = 0x06;
const TRANSFER: u8 = 0x07;

// The size of a load.
const SIZE_MASK: u8 = 0x18;
const WORD: u8 = 0x00;
const HALF_WORD: u8 = 0x08;
const BYTE: u8 = 0x10;

// The source of a load.
const SOURCE_MASK: u8 = 0xe0;
const CONSTANT: u8 = 0x00;
const ABSOLUTE: u8 = 0x20;
const INDEXED: u8 = 0x40;
const SCRATCH: u8 = 0x60;
const FRAME_LENGTH: u8 = 0x80;
const IP_HEADER_LENGTH: u8 = 0xa0;

/// Set if arithmetic or a branch takes its operand from the index instead of the constant.
const INDEX_OPERAND: u8 = 0x08;

// The opcodes that are decoded as a whole.
const NEGATE: u8 = ARITHMETIC | 0x80;
const JUMP_ALWAYS: u8 = JUMP;
const RETURN_CONSTANT: u8 = RETURN;
const RETURN_ACCUMULATOR: u8 = RETURN | 0x10;
const ACCUMULATOR_TO_INDEX: u8 = TRANSFER;
const INDEX_TO_ACCUMULATOR: u8 = TRANSFER | 0x80;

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

/// Decodes the instruction at `position`. Returns `None` if it is invalid.
fn step(
    position: usize,
    ClassicInstruction(code, if_true, if_false, constant): ClassicInstruction,
) -> Option<Step> {
    let code = u8::try_from(code).ok()?;
    let copy = |to, from| Step::Copy { to, from: Value::Cell(from) };
    let operand =
        if code & INDEX_OPERAND == 0 { Value::Constant(constant) } else { Value::Cell(Cell::Index) };
    let after = |distance: u8| position + 1 + usize::from(distance);
    let class = code & CLASS_MASK;
    let operator = code >> 4;

    Some(match code {
        STORE => copy(scratch_slot(constant)?, Cell::Accumulator),
        STORE_INDEX => copy(scratch_slot(constant)?, Cell::Index),
        ACCUMULATOR_TO_INDEX => copy(Cell::Index, Cell::Accumulator),
        INDEX_TO_ACCUMULATOR => copy(Cell::Accumulator, Cell::Index),
        // Negation is a multiplication by -1.
        NEGATE => Step::Compute(Operation::Multiply, Value::Constant(u32::MAX)),
        JUMP_ALWAYS => Step::Jump((position + 1).checked_add_signed(constant.cast_signed() as isize)?),
        RETURN_CONSTANT => Step::Return(Value::Constant(constant)),
        RETURN_ACCUMULATOR => Step::Return(Value::Cell(Cell::Accumulator)),
        _ if class == LOAD => load(Cell::Accumulator, code, constant)?,
        _ if class == LOAD_INDEX => load(Cell::Index, code, constant)?,
        _ if class == ARITHMETIC => Step::Compute(operation(operator)?, operand),
        _ if class == JUMP => Step::Branch {
            relation: relation(operator)?,
            right: operand,
            if_true: after(if_true),
            if_false: after(if_false),
        },
        _ => return None,
    })
}

/// Decodes a load into the register `to`. Returns `None` if that register has no such load.
fn load(to: Cell, code: u8, constant: u32) -> Option<Step> {
    let source = code & SOURCE_MASK;
    let size = code & SIZE_MASK;
    let from_frame = |bytes| Step::Load { bytes, is_indexed: source == INDEXED, offset: constant };

    Some(match (to, source, size) {
        (_, CONSTANT, WORD) => Step::Copy { to, from: Value::Constant(constant) },
        (_, SCRATCH, WORD) => Step::Copy { to, from: Value::Cell(scratch_slot(constant)?) },
        (_, FRAME_LENGTH, WORD) => Step::Copy { to, from: Value::Cell(Cell::Length) },
        (Cell::Accumulator, ABSOLUTE | INDEXED, WORD) => from_frame(4),
        (Cell::Accumulator, ABSOLUTE | INDEXED, HALF_WORD) => from_frame(2),
        (Cell::Accumulator, ABSOLUTE | INDEXED, BYTE) => from_frame(1),
        (Cell::Index, IP_HEADER_LENGTH, BYTE) => Step::LoadHeaderLength { offset: constant },
        _ => return None,
    })
}

fn scratch_slot(number: u32) -> Option<Cell> {
    if (number as usize) < SLOTS { Some(Cell::Scratch(number as u8)) } else { None }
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
