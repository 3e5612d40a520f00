//! Translates a match program to an eBPF function.
//!
//! The function takes the context and the program's four inputs. `Program::size` is an upper bound on its length, except that
//! each load takes four more instructions on an interface without Ethernet.

use std::collections::{BTreeMap, BTreeSet};

use sluice_abi::outer_headers;
use sluice_plan::Hook;
use sluice_plan::match_program::{
    Instruction, MAX_LOAD_END, Operand as Value, Operation, Program, Relation, Var,
};

use crate::load::assembler::Operand::{self, Constant, Register};
use crate::load::assembler::{Assembler, Label};
use crate::load::instruction::argument::{FIRST, FOURTH, RESULT, SECOND, THIRD};
use crate::load::instruction::{FRAME as STACK, SLOT, op};
use crate::load::spec::LoadSpec;

const XDP_LOAD_BYTES: i32 = 189;
const SKB_LOAD_BYTES: i32 = 26;
const ETHER_TYPE_OFFSET: u32 = 12;
const ETHERNET_LENGTH: u32 = 14;
/// The offset of `protocol` in `struct __sk_buff`. It holds the EtherType in network byte order.
const SKB_PROTOCOL: i16 = 16;
/// The offset of the word with the outer headers' length. The array `cb` begins at 48.
const SKB_OUTER_LENGTH: i16 = 48 + 4 * outer_headers::CONTROL_WORD as i16;
/// These registers hold intermediate values. The second also holds the offset of a load.
const LEFT: u8 = FIRST;
const RIGHT: u8 = SECOND;
/// With direct access, these registers hold the frame's start and end.
const DATA: u8 = 4;
const DATA_END: u8 = 5;
/// With helper access, this register holds the context, and this stack word receives the bytes.
const CONTEXT: u8 = 9;
const BUFFER: i16 = -8;

/// How a function reads the frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// By pointer, which reaches only the first buffer.
    Direct,
    /// By a helper call for each load.
    Helper,
}

/// Returns the offset of `data` in the hook's context. `data_end` follows it.
pub fn data_offset(hook: Hook) -> i16 {
    if hook == Hook::Xdp { 0 } else { 76 }
}

#[derive(Clone, Copy)]
enum Location {
    Register(u8),
    Stack(i16),
}

/// Emits the function for a match program, which must be valid.
pub fn function(code: &mut Assembler, program: &Program, spec: &LoadSpec, access: Access) {
    // Without Ethernet, the program's offsets are not those of the first buffer.
    let access = if spec.without_ethernet { Access::Helper } else { access };
    let labels: Vec<Label> = program.instructions.iter().map(|_| code.label()).collect();
    let out_of_bounds = code.label();
    let mut translator =
        Translator { code, locations: locations(program, access), spec, access, out_of_bounds };
    translator.enter();
    for (instruction, label) in program.instructions.iter().zip(&labels) {
        translator.code.bind(*label);
        translator.translate(*instruction, &labels);
    }
    code.bind(out_of_bounds);
    code.exit(Constant(0));
}

/// Assigns the free registers to the variables with the lowest numbers, and stack words to the others.
fn locations(program: &Program, access: Access) -> BTreeMap<Var, Location> {
    let (registers, mut stack): (&[u8], i16) = match access {
        Access::Direct => (&[6, 7, 8, 9, 3, 0], 0),
        Access::Helper => (&[6, 7, 8], BUFFER),
    };
    let used: BTreeSet<Var> =
        program.instructions.iter().flat_map(|instruction| instruction.variables()).collect();
    let mut locations = BTreeMap::new();
    for (rank, variable) in used.into_iter().enumerate() {
        let location = match registers.get(rank) {
            Some(register) => Location::Register(*register),
            None => {
                stack -= SLOT as i16;
                Location::Stack(stack)
            }
        };
        locations.insert(variable, location);
    }
    locations
}

struct Translator<'a> {
    code: &'a mut Assembler,
    locations: BTreeMap<Var, Location>,
    spec: &'a LoadSpec,
    access: Access,
    out_of_bounds: Label,
}

impl Translator<'_> {
    /// Initialises the variables. The inputs have the lowest numbers, so they are copied before their argument registers are
    /// overwritten.
    fn enter(&mut self) {
        for variable in Vec::from_iter(self.locations.keys().copied()) {
            let is_input = usize::from(variable.0) < Var::INPUTS;
            self.assign(variable, if is_input { Register(SECOND + variable.0) } else { Constant(0) });
        }
        if self.access == Access::Direct {
            self.code.load(4, DATA, FIRST, data_offset(self.spec.hook));
            self.code.load(4, DATA_END, FIRST, data_offset(self.spec.hook) + 4);
        } else {
            self.code.copy(CONTEXT, FIRST);
        }
    }

    fn translate(&mut self, instruction: Instruction, labels: &[Label]) {
        match instruction {
            Instruction::Load { to, bytes, base, offset } => self.load(to, bytes, base, offset),
            Instruction::Compute { operation, is_32, to, operand } => {
                let operand = match operand {
                    Value::Constant(constant) if is_32 => Constant(constant as u32),
                    other => self.operand(other),
                };
                let register =
                    if operation == Operation::Move { self.register(to) } else { self.fetch(to, LEFT) };
                if is_32 {
                    self.code.compute32(opcode(operation), register, operand);
                } else {
                    self.code.compute(opcode(operation), register, operand);
                }
                self.assign(to, Register(register));
            }
            Instruction::JumpIf { left, relation, right, target } => {
                let left = self.fetch(left, LEFT);
                let right = self.operand(right);
                self.code.jump_on(comparison(relation), left, right, labels[target as usize]);
            }
            Instruction::Jump { target } => self.code.jump(labels[target as usize]),
            Instruction::Return(result) => {
                let result = self.operand(result);
                self.code.compute(op::MOV, RESULT, result);
                self.code.exit_with_word();
            }
        }
    }

    fn load(&mut self, to: Var, bytes: u8, base: Option<Var>, offset: u32) {
        let last_start = MAX_LOAD_END as u32 - u32::from(bytes);
        // The base is added to the offset, so that the verifier does not link the two and learn the base's range from the check.
        self.code.set(RIGHT, offset);
        if let Some(base) = base {
            let base = self.fetch(base, LEFT);
            self.code.compute(op::ADD, RIGHT, Register(base));
        }
        if base.is_some() || offset > last_start {
            self.code.jump_on(op::JGT, RIGHT, Constant(last_start), self.out_of_bounds);
        }
        let is_ether_type = base.is_none() && offset == ETHER_TYPE_OFFSET && bytes == 2;
        let (address, displacement) = if self.access == Access::Direct {
            self.code.compute(op::ADD, RIGHT, Register(DATA));
            self.code.address(LEFT, RIGHT, bytes.into());
            self.code.jump_on(op::JGT, LEFT, Register(DATA_END), self.out_of_bounds);
            (RIGHT, 0)
        } else if self.spec.without_ethernet && is_ether_type {
            self.code.load(4, RIGHT, CONTEXT, SKB_PROTOCOL);
            self.code.store(2, STACK, BUFFER, Register(RIGHT));
            (STACK, BUFFER)
        } else {
            if self.spec.without_ethernet {
                self.skip_outer_headers();
            }
            self.code.copy(FIRST, CONTEXT);
            self.code.address(THIRD, STACK, BUFFER.into());
            self.code.set(FOURTH, bytes.into());
            self.code.call_helper(if self.spec.hook == Hook::Xdp { XDP_LOAD_BYTES } else { SKB_LOAD_BYTES });
            self.code.jump_unless_zero(RESULT, self.out_of_bounds);
            (STACK, BUFFER)
        };
        let register = self.register(to);
        self.code.load_big_endian(bytes.into(), register, address, displacement);
        self.assign(to, Register(register));
    }

    /// Turns the offset in `RIGHT`, which counts an imagined Ethernet header, into an offset in the packet.
    fn skip_outer_headers(&mut self) {
        self.code.compute32(op::SUB, RIGHT, Constant(ETHERNET_LENGTH));
        self.code.compute32(op::AND, RIGHT, Constant(outer_headers::OFFSET_MASK));
        self.code.load(4, LEFT, CONTEXT, SKB_OUTER_LENGTH);
        self.code.compute32(op::ADD, RIGHT, Register(LEFT));
    }

    /// Returns the register in which to compute a variable.
    fn register(&self, variable: Var) -> u8 {
        match self.locations[&variable] {
            Location::Register(register) => register,
            Location::Stack(_) => LEFT,
        }
    }

    /// Returns a register with the variable's value, which is `spare` for a variable on the stack.
    fn fetch(&mut self, variable: Var, spare: u8) -> u8 {
        match self.locations[&variable] {
            Location::Register(register) => register,
            Location::Stack(offset) => {
                self.code.load(8, spare, STACK, offset);
                spare
            }
        }
    }

    fn operand(&mut self, value: Value) -> Operand {
        match value {
            Value::Var(variable) => Register(self.fetch(variable, RIGHT)),
            Value::Constant(constant) => self.code.constant(constant, RIGHT),
        }
    }

    fn assign(&mut self, variable: Var, value: Operand) {
        match (self.locations[&variable], value) {
            (Location::Register(register), Register(source)) if register == source => {}
            (Location::Register(register), _) => self.code.compute(op::MOV, register, value),
            (Location::Stack(offset), _) => self.code.store(8, STACK, offset, value),
        }
    }
}

fn opcode(operation: Operation) -> u8 {
    match operation {
        Operation::Move => op::MOV,
        Operation::Add => op::ADD,
        Operation::Subtract => op::SUB,
        Operation::Multiply => op::MUL,
        Operation::Divide => op::DIV,
        Operation::Remainder => op::MOD,
        Operation::And => op::AND,
        Operation::Or => op::OR,
        Operation::Xor => op::XOR,
        Operation::ShiftLeft => op::LSH,
        Operation::ShiftRight => op::RSH,
    }
}

fn comparison(relation: Relation) -> u8 {
    match relation {
        Relation::Equal => op::JEQ,
        Relation::NotEqual => op::JNE,
        Relation::Below => op::JLT,
        Relation::AtMost => op::JLE,
        Relation::Above => op::JGT,
        Relation::AtLeast => op::JGE,
        Relation::Overlaps => op::JSET,
    }
}
