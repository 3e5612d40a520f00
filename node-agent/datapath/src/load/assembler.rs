//! Assembles BPF instructions with symbolic jump targets (RFC 9669).

use std::collections::BTreeMap;
use std::os::fd::RawFd;

use super::instruction::{
    BY_REGISTER, Instruction, LDDW, LOCAL, MAP_FD, MAX_JUMP, MODE_MEM, argument, class, op,
};

/// Makes a byte swap convert from big-endian.
const BIG_ENDIAN: u8 = 0x08;
/// After this many instructions, [`Assembler::relay`] extends the pending jumps.
/// The rest of [`MAX_JUMP`] is for the code between two labels, and for the relaying jumps themselves.
const RELAY_INTERVAL: usize = MAX_JUMP / 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Label(usize);

#[derive(Clone, Copy, Debug)]
pub enum Operand {
    Register(u8),
    /// Comparisons with a constant look at the low 32 bits of the register.
    Constant(u32),
}

#[derive(Clone, Copy, Debug)]
pub enum Relation {
    Equal,
    NotEqual,
    Below,
    AtMost,
    Above,
    AtLeast,
}

/// An unsigned comparison of a register with an operand.
#[derive(Clone, Copy, Debug)]
pub struct Condition(pub u8, pub Relation, pub Operand);

impl std::ops::Not for Condition {
    type Output = Condition;

    fn not(self) -> Condition {
        let opposite = match self.1 {
            Relation::Equal => Relation::NotEqual,
            Relation::NotEqual => Relation::Equal,
            Relation::Below => Relation::AtLeast,
            Relation::AtLeast => Relation::Below,
            Relation::Above => Relation::AtMost,
            Relation::AtMost => Relation::Above,
        };
        Condition(self.0, opposite, self.2)
    }
}

/// An instruction of a compiled function, as [`Assembler::inline`] takes it.
pub enum Copied {
    Plain(Instruction),
    Jump(Label),
    /// A call of the function at this position of the existing program.
    Call(usize),
}

/// Builds code for an existing program. All jumps go forward.
///
/// The verifier rejects unreachable instructions, so the assembler leaves them out.
#[derive(Default)]
pub struct Assembler {
    code: Vec<Instruction>,
    /// The position of each label, once it is bound.
    labels: Vec<Option<usize>>,
    /// The jumps to each label that is not bound yet.
    pending: BTreeMap<Label, Vec<usize>>,
    /// Each call with the position of its function in the existing program.
    calls: Vec<(usize, usize)>,
    /// Each call of a function in this code.
    own_calls: Vec<(usize, Label)>,
    is_unreachable: bool,
    has_long_jump: bool,
    /// The position of the last [`Assembler::relay`].
    relayed_at: usize,
}

impl Assembler {
    pub fn label(&mut self) -> Label {
        self.labels.push(None);
        Label(self.labels.len() - 1)
    }

    /// Makes the label name the next instruction.
    pub fn bind(&mut self, label: Label) {
        if self.code.len() - self.relayed_at > RELAY_INTERVAL {
            self.relay(label);
        }
        let jumps = self.pending.remove(&label).unwrap_or_default();
        self.resolve(&jumps);
        self.labels[label.0] = Some(self.code.len());
    }

    /// Starts a function that [`Assembler::call`] can name.
    pub fn begin_function(&mut self, label: Label) {
        self.bind(label);
        self.is_unreachable = false;
    }

    /// Splits each pending jump in two, so that none exceeds [`MAX_JUMP`]. The jump lands here, on a new jump to its label.
    ///
    /// `next` is the label that is about to be bound. The preceding code jumps there, past the new jumps.
    fn relay(&mut self, next: Label) {
        self.relayed_at = self.code.len();
        let far: Vec<_> = self.pending.extract_if(.., |label, _| *label != next).collect();
        if !far.is_empty() {
            self.jump(next);
        }
        for (label, jumps) in far {
            self.resolve(&jumps);
            self.jump(label);
        }
    }

    /// Points the jumps at the next instruction.
    fn resolve(&mut self, jumps: &[usize]) {
        for jump in jumps {
            match i16::try_from(self.code.len() - jump - 1) {
                Ok(distance) => self.code[*jump].off = distance,
                Err(_) => self.has_long_jump = true,
            }
            self.is_unreachable = false;
        }
    }

    /// Notes that the next instruction jumps to the label.
    fn note_jump(&mut self, target: Label) {
        if !self.is_unreachable {
            self.pending.entry(target).or_default().push(self.code.len());
        }
    }

    /// Computes `register = register OPERATION operand` in 64 bits. A constant must be below 2^31.
    pub fn compute(&mut self, operation: u8, register: u8, operand: Operand) {
        self.with_operand(class::ALU64 | operation, register, operand);
    }

    /// Like [`Assembler::compute`], in 32 bits and with any constant.
    pub fn compute32(&mut self, operation: u8, register: u8, operand: Operand) {
        self.with_operand(class::ALU | operation, register, operand);
    }

    pub fn copy(&mut self, register: u8, source: u8) {
        self.compute(op::MOV, register, Operand::Register(source));
    }

    pub fn set(&mut self, register: u8, value: u32) {
        self.compute32(op::MOV, register, Operand::Constant(value));
    }

    /// Computes `register = base + offset`.
    pub fn address(&mut self, register: u8, base: u8, offset: i32) {
        self.copy(register, base);
        self.push(class::ALU64 | op::ADD, register, 0, 0, offset);
    }

    pub fn load(&mut self, bytes: usize, register: u8, base: u8, offset: i16) {
        self.push(class::LDX | MODE_MEM | size(bytes), register, base, offset, 0);
    }

    /// Loads a number in network byte order.
    pub fn load_big_endian(&mut self, bytes: usize, register: u8, base: u8, offset: i16) {
        self.load(bytes, register, base, offset);
        if bytes > 1 {
            self.push(class::ALU | op::END | BIG_ENDIAN, register, 0, 0, 8 * bytes as i32);
        }
    }

    pub fn store(&mut self, bytes: usize, base: u8, offset: i16, operand: Operand) {
        let mode = MODE_MEM | size(bytes);
        match operand {
            Operand::Register(register) => self.push(class::STX | mode, base, register, offset, 0),
            Operand::Constant(value) => self.push(class::ST | mode, base, 0, offset, value.cast_signed()),
        }
    }

    pub fn load_constant(&mut self, register: u8, value: u64) {
        self.wide(register, 0, value as i32, (value >> 32) as i32);
    }

    pub fn load_map(&mut self, register: u8, map: RawFd) {
        self.wide(register, MAP_FD, map, 0);
    }

    /// Loads the address of the value of an array with one element.
    #[cfg(feature = "bench")]
    pub fn load_map_value(&mut self, register: u8, map: RawFd) {
        self.wide(register, super::instruction::MAP_VALUE, map, 0);
    }

    pub fn jump(&mut self, target: Label) {
        self.note_jump(target);
        self.push(class::JMP | op::JA, 0, 0, 0, 0);
        self.is_unreachable = true;
    }

    pub fn jump_if(&mut self, Condition(register, relation, operand): Condition, target: Label) {
        let operation = match relation {
            Relation::Equal => op::JEQ,
            Relation::NotEqual => op::JNE,
            Relation::Below => op::JLT,
            Relation::AtMost => op::JLE,
            Relation::Above => op::JGT,
            Relation::AtLeast => op::JGE,
        };
        let width = if matches!(operand, Operand::Constant(_)) { class::JMP32 } else { class::JMP };
        self.note_jump(target);
        self.with_operand(width | operation, register, operand);
    }

    /// Tests all 64 bits, as the verifier requires for a pointer.
    pub fn jump_if_zero(&mut self, register: u8, target: Label) {
        self.note_jump(target);
        self.push(class::JMP | op::JEQ, register, 0, 0, 0);
    }

    /// The opposite of [`Assembler::jump_if_zero`].
    pub fn jump_unless_zero(&mut self, register: u8, target: Label) {
        self.note_jump(target);
        self.push(class::JMP | op::JNE, register, 0, 0, 0);
    }

    /// Looks up the key at this stack offset in the map in the first argument. The result is the value's address.
    #[cfg(feature = "bench")]
    pub fn look_up(&mut self, key: i16, missing: Label) {
        const MAP_LOOKUP_ELEM: i32 = 1;
        self.address(argument::SECOND, super::instruction::FRAME, key.into());
        self.call_helper(MAP_LOOKUP_ELEM);
        self.jump_if_zero(argument::RESULT, missing);
    }

    /// Calls the function at this position of the existing program.
    fn call_function(&mut self, position: usize) {
        if !self.is_unreachable {
            self.calls.push((self.code.len(), position));
        }
        self.push(class::JMP | op::CALL, 0, LOCAL, 0, 0);
    }

    /// Copies a function. It ends with an exit or a jump, so nothing falls out of the copy.
    pub fn inline(&mut self, function: impl IntoIterator<Item = Copied>) {
        for copied in function {
            self.is_unreachable = false;
            match copied {
                Copied::Plain(instruction) => self.code.push(instruction),
                Copied::Jump(target) => self.jump(target),
                Copied::Call(position) => self.call_function(position),
            }
        }
        self.is_unreachable = true;
    }

    /// Whether no instruction falls through or jumps to the next position.
    pub fn is_unreachable(&self) -> bool {
        self.is_unreachable
    }

    pub fn exit(&mut self, result: Operand) {
        self.compute32(op::MOV, argument::RESULT, result);
        self.exit_with_word();
    }

    /// Compares all 64 bits of a register with another, or with a constant that is sign-extended.
    pub fn jump_on(&mut self, operation: u8, register: u8, operand: Operand, target: Label) {
        self.note_jump(target);
        self.with_operand(class::JMP | operation, register, operand);
    }

    /// Returns an operand for a 64-bit operation. A large constant goes through the register `spare`.
    pub fn constant(&mut self, value: u64, spare: u8) -> Operand {
        match i32::try_from(value) {
            Ok(small) => Operand::Constant(small.cast_unsigned()),
            Err(_) => {
                self.load_constant(spare, value);
                Operand::Register(spare)
            }
        }
    }

    pub fn call_helper(&mut self, helper: i32) {
        self.push(class::JMP | op::CALL, 0, 0, 0, helper);
    }

    /// Calls the function of this code that begins at the label.
    pub fn call(&mut self, function: Label) {
        if !self.is_unreachable {
            self.own_calls.push((self.code.len(), function));
        }
        self.push(class::JMP | op::CALL, 0, LOCAL, 0, 0);
    }

    /// Returns all 64 bits of register 0.
    pub fn exit_with_word(&mut self) {
        self.push(class::JMP | op::EXIT, 0, 0, 0, 0);
        self.is_unreachable = true;
    }

    /// Returns the position of the next instruction.
    pub fn position(&self) -> usize {
        self.code.len()
    }

    /// Resolves the calls. Returns `None` if a jump goes backward, to an unbound label or too far.
    pub fn finish(mut self) -> Option<Vec<Instruction>> {
        if self.has_long_jump || !self.pending.is_empty() {
            return None;
        }
        for (call, label) in self.own_calls {
            let function = self.labels[label.0]?;
            let distance = function.checked_signed_diff(call + 1)?;
            self.code[call].imm = i32::try_from(distance).ok()?;
        }
        for (call, position) in self.calls {
            // The existing program will follow this code.
            let function = self.code.len() + position;
            self.code[call].imm = i32::try_from(function - call - 1).ok()?;
        }
        Some(self.code)
    }

    fn with_operand(&mut self, code: u8, register: u8, operand: Operand) {
        match operand {
            Operand::Register(other) => self.push(code | BY_REGISTER, register, other, 0, 0),
            Operand::Constant(value) => self.push(code, register, 0, 0, value.cast_signed()),
        }
    }

    /// Emits a load of a 64-bit immediate, which takes two slots. `meaning` is 0 for a plain number.
    fn wide(&mut self, register: u8, meaning: u8, low: i32, high: i32) {
        self.push(LDDW, register, meaning, 0, low);
        self.push(0, 0, 0, 0, high);
    }

    fn push(&mut self, code: u8, dst: u8, src: u8, off: i16, imm: i32) {
        if !self.is_unreachable {
            self.code.push(Instruction { code, dst, src, off, imm });
        }
    }
}

/// Returns the size bits of a load or store of 1, 2, 4 or 8 bytes.
fn size(bytes: usize) -> u8 {
    match bytes {
        1 => 0x10,
        2 => 0x08,
        4 => 0x00,
        _ => 0x18,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::instruction::Code;

    #[test]
    fn a_relay_after_an_inlined_function_leaves_no_unreachable_jump() {
        let mut function = Assembler::default();
        (0..RELAY_INTERVAL).for_each(|_| function.compute(op::ADD, 2, Operand::Constant(1)));
        function.exit(Operand::Constant(0));
        let mut code = Assembler::default();
        let far = code.label();
        code.jump_if_zero(1, far);
        let (function, end) = (function.finish().expect("it has no jumps"), code.label());
        code.inline(
            function
                .into_iter()
                .map(|one| if one.is_exit() { Copied::Jump(end) } else { Copied::Plain(one) }),
        );
        code.bind(end);
        code.compute(op::MOV, 0, Operand::Constant(1));
        code.bind(far);
        code.exit_with_word();
        let code = Code(code.finish().expect("all labels are bound"));
        let targets: Vec<usize> = (0..code.0.len()).filter_map(|place| code.target(place)).collect();
        for place in (1..code.0.len()).filter(|place| code.0[place - 1].is_jump()) {
            assert!(targets.contains(&place), "instruction {place} is unreachable");
        }
    }

    #[test]
    fn a_far_jump_reaches_its_label_in_short_hops() {
        let mut code = Assembler::default();
        let far = [code.label(), code.label()];
        far.into_iter().for_each(|label| code.jump_if_zero(1, label));
        for (result, label) in (1..).zip(far) {
            for _ in 0..20_000 {
                let step = code.label();
                code.bind(step);
                code.compute(op::ADD, 2, Operand::Constant(1));
            }
            code.bind(label);
            code.compute(op::MOV, 0, Operand::Constant(result));
        }
        let code = Code(code.finish().expect("no jump is too long"));
        assert!(code.longest_jump() <= MAX_JUMP);
        for (branch, result) in [(0, 1), (1, 2)] {
            let end = std::iter::successors(Some(branch), |place| code.target(*place)).last();
            assert_eq!(end.map(|place| (code.0[place].dst, code.0[place].imm)), Some((0, result)));
        }
        let next =
            |place: &usize| if code.0[*place].is_jump() { code.target(*place) } else { Some(place + 1) };
        let straight =
            std::iter::successors(Some(0), |place| next(place).filter(|next| *next < code.0.len()));
        assert_eq!(straight.filter(|place| code.0[*place].dst == 2).count(), 40_000);
    }
}
