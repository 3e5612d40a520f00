//! Decodes the registers that a BPF instruction reads and writes, and its successors (RFC 9669).

use aya_obj::Function;
use aya_obj::generated::bpf_insn;
use sluice_abi::fast_path::FIRST_JUMP;

pub const REGISTERS: usize = 11;
/// The frame pointer, which holds the address of the stack frame's end.
pub const FRAME: u8 = 10;
/// The longest jump that still fits its 16 bits after constant blinding. With `net.core.bpf_jit_harden=2`, the kernel turns an
/// instruction with a constant into three, and a wide load into seven.
pub const MAX_JUMP: usize = 9_000;
/// The size of a register in bytes.
pub const SLOT: i32 = 8;

/// The registers of the calling convention. A call overwrites all of them.
pub mod argument {
    pub const RESULT: u8 = 0;
    pub const FIRST: u8 = 1;
    pub const SECOND: u8 = 2;
    pub const THIRD: u8 = 3;
    pub const FOURTH: u8 = 4;
    pub const FIFTH: u8 = 5;
}

pub mod class {
    pub const LD: u8 = 0;
    pub const LDX: u8 = 1;
    pub const ST: u8 = 2;
    pub const STX: u8 = 3;
    pub const ALU: u8 = 4;
    pub const JMP: u8 = 5;
    pub const JMP32: u8 = 6;
    pub const ALU64: u8 = 7;
}

pub mod op {
    /// The mask of the operation bits.
    pub const ALL: u8 = 0xf0;

    pub const ADD: u8 = 0x00;
    pub const SUB: u8 = 0x10;
    pub const MUL: u8 = 0x20;
    pub const DIV: u8 = 0x30;
    pub const OR: u8 = 0x40;
    pub const AND: u8 = 0x50;
    pub const LSH: u8 = 0x60;
    pub const RSH: u8 = 0x70;
    pub const NEG: u8 = 0x80;
    pub const MOD: u8 = 0x90;
    pub const XOR: u8 = 0xa0;
    pub const MOV: u8 = 0xb0;
    pub const ARSH: u8 = 0xc0;
    pub const END: u8 = 0xd0;

    pub const JA: u8 = 0x00;
    pub const JEQ: u8 = 0x10;
    pub const JGT: u8 = 0x20;
    pub const JGE: u8 = 0x30;
    pub const JSET: u8 = 0x40;
    pub const JNE: u8 = 0x50;
    pub const JSGT: u8 = 0x60;
    pub const JSGE: u8 = 0x70;
    pub const CALL: u8 = 0x80;
    pub const EXIT: u8 = 0x90;
    pub const JLT: u8 = 0xa0;
    pub const JLE: u8 = 0xb0;
    pub const JSLT: u8 = 0xc0;
    pub const JSLE: u8 = 0xd0;
}

/// The operand is a register.
pub const BY_REGISTER: u8 = 0x08;
const MODE: u8 = 0xe0;
pub const MODE_MEM: u8 = 0x60;
pub const MODE_ATOMIC: u8 = 0xc0;
const SIZE: u8 = 0x18;
/// Loads a 64-bit immediate. The instruction takes two slots.
pub const LDDW: u8 = 0x18;
/// Values of `src` that give the meaning of a [`LDDW`] immediate.
pub const MAP_FD: u8 = 1;
pub const MAP_VALUE: u8 = 2;
const FUNCTION: u8 = 4;
/// The value of `src` in a call to a BPF function.
pub const LOCAL: u8 = 1;
/// The flag of an atomic operation that also returns the old value.
const FETCH: i32 = 1;

/// A bit set of registers.
pub type Registers = u16;
const RESULT_REGISTER: Registers = 0b1;
/// Registers 1 to 5.
const ARGUMENTS: Registers = 0b11_1110;
/// Registers 0 to 5, which a call overwrites.
const CLOBBERED: Registers = 0b11_1111;

/// One 8-byte instruction slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Instruction {
    pub code: u8,
    pub dst: u8,
    pub src: u8,
    pub off: i16,
    pub imm: i32,
}

impl From<&bpf_insn> for Instruction {
    fn from(instruction: &bpf_insn) -> Self {
        Instruction {
            code: instruction.code,
            dst: instruction.dst_reg(),
            src: instruction.src_reg(),
            off: instruction.off,
            imm: instruction.imm,
        }
    }
}

impl From<Instruction> for bpf_insn {
    fn from(instruction: Instruction) -> Self {
        bpf_insn {
            code: instruction.code,
            _bitfield_1: bpf_insn::new_bitfield_1(instruction.dst, instruction.src),
            off: instruction.off,
            imm: instruction.imm,
        }
    }
}

impl Instruction {
    /// A jump to the next instruction.
    pub const NOTHING: Instruction =
        Instruction { code: class::JMP | op::JA, dst: 0, src: 0, off: 0, imm: 0 };

    pub fn to_bytes(self) -> [u8; 8] {
        let mut bytes = [0; 8];
        bytes[0] = self.code;
        bytes[1] = self.src << 4 | self.dst;
        bytes[2..4].copy_from_slice(&self.off.to_le_bytes());
        bytes[4..].copy_from_slice(&self.imm.to_le_bytes());
        bytes
    }

    pub fn class(self) -> u8 {
        self.code & 7
    }

    /// Valid only for arithmetic and jump instructions.
    pub fn op(self) -> u8 {
        self.code & op::ALL
    }

    /// Whether the instruction takes two slots.
    pub fn is_wide(self) -> bool {
        self.code == LDDW
    }

    /// Returns the descriptor of the map that the instruction refers to.
    pub fn map(self) -> Option<i32> {
        (self.is_wide() && [MAP_FD, MAP_VALUE].contains(&self.src)).then_some(self.imm)
    }

    pub fn is_alu(self) -> bool {
        matches!(self.class(), class::ALU | class::ALU64)
    }

    /// Whether this is a conditional jump.
    pub fn is_branch(self) -> bool {
        matches!(self.class(), class::JMP | class::JMP32)
            && !matches!(self.op(), op::JA | op::CALL | op::EXIT)
    }

    pub fn is_jump(self) -> bool {
        self.code == class::JMP | op::JA
    }

    pub fn is_call(self) -> bool {
        self.code == class::JMP | op::CALL
    }

    /// Returns the helper number if the instruction stands for a jump to a stage of the fast path.
    pub fn jump_to_stage(self) -> Option<i32> {
        let calls_helper = self.is_call() && self.src == 0;
        // The helper numbers of all jumps have the same top byte.
        let is_jump_number = self.imm >> 24 == FIRST_JUMP >> 24;
        if calls_helper && is_jump_number { Some(self.imm) } else { None }
    }

    pub fn is_exit(self) -> bool {
        self.code == class::JMP | op::EXIT
    }

    /// Whether this is a memory load without sign extension.
    pub fn is_load(self) -> bool {
        self.class() == class::LDX && self.code & MODE == MODE_MEM
    }

    pub fn loaded_bytes(self) -> usize {
        match self.code & SIZE {
            0x00 => 4,
            0x08 => 2,
            0x10 => 1,
            _ => 8,
        }
    }

    /// Whether this is a non-atomic 64-bit load or store.
    pub fn is_word(self) -> bool {
        matches!(self.class(), class::LDX | class::ST | class::STX)
            && self.code & MODE == MODE_MEM
            && self.loaded_bytes() == 8
    }

    pub fn touches_frame(self) -> bool {
        match self.class() {
            class::LDX => self.src == FRAME,
            class::ST | class::STX => self.dst == FRAME,
            _ => false,
        }
    }

    /// Whether this copies all 64 bits of `register` to another register.
    pub fn copies(self, register: u8) -> bool {
        self.code == class::ALU64 | op::MOV | BY_REGISTER && self.src == register && self.off == 0
    }

    pub fn adds_constant(self) -> bool {
        self.code == class::ALU64 | op::ADD
    }

    /// Returns the register that holds the right operand of an arithmetic operation or a comparison.
    pub fn operand(self) -> Option<usize> {
        let has_operand = (self.is_alu() && !matches!(self.op(), op::NEG | op::END)) || self.is_branch();
        (has_operand && self.code & BY_REGISTER != 0).then(|| usize::from(self.src))
    }

    pub fn reads(self) -> Registers {
        let dst = 1 << self.dst;
        let src = 1 << self.src;
        match self.class() {
            class::LD => 0,
            class::LDX => src,
            class::ST => dst,
            // A compare-and-exchange reads the expected value from register 0.
            class::STX if self.code & MODE == MODE_ATOMIC => dst | src | RESULT_REGISTER,
            class::STX => dst | src,
            _ if self.is_call() => ARGUMENTS,
            _ if self.is_exit() => RESULT_REGISTER,
            _ if self.is_jump() => 0,
            _ => {
                let left = if self.is_alu() && self.op() == op::MOV { 0 } else { dst };
                left | self.operand().map_or(0, |register| 1 << register)
            }
        }
    }

    pub fn writes(self) -> Registers {
        let dst = 1 << self.dst;
        let src = 1 << self.src;
        match self.class() {
            class::LD | class::LDX | class::ALU | class::ALU64 => dst,
            // A fetch writes either `src` or register 0, so treat both as overwritten.
            class::STX if self.code & MODE == MODE_ATOMIC && self.imm & FETCH != 0 => src | RESULT_REGISTER,
            _ if self.is_call() => CLOBBERED,
            _ => 0,
        }
    }

    /// Whether the instruction does more than write a register or jump unconditionally.
    pub fn has_effects(self) -> bool {
        !(self.is_alu() || self.is_wide() || self.class() == class::LDX || self.is_jump())
    }
}

/// The concatenated functions of a program.
pub struct Code(pub Vec<Instruction>);

impl Code {
    pub fn of(program: &Function) -> Code {
        Code(program.instructions.iter().map(Into::into).collect())
    }

    /// Returns the number of 8-byte slots that the instruction takes.
    pub fn slots(&self, position: usize) -> usize {
        if self.0[position].is_wide() { 2 } else { 1 }
    }

    /// Returns the target of a jump, branch, call or function pointer.
    pub fn target(&self, position: usize) -> Option<usize> {
        let instruction = self.0[position];
        let distance = if instruction.is_jump() || instruction.is_branch() {
            isize::from(instruction.off)
        } else if (instruction.is_call() && instruction.src == LOCAL)
            || (instruction.is_wide() && instruction.src == FUNCTION)
        {
            instruction.imm as isize
        } else {
            return None;
        };
        position.checked_add_signed(1 + distance)
    }

    pub fn longest_jump(&self) -> usize {
        let jumps = self.0.iter().filter(|instruction| instruction.is_jump() || instruction.is_branch());
        jumps.map(|instruction| instruction.off.unsigned_abs().into()).max().unwrap_or(0)
    }

    /// Sets the distance from the next instruction to the target of a jump, branch, call or function pointer.
    pub fn retarget(&mut self, position: usize, distance: i64) {
        let instruction = &mut self.0[position];
        // The code only shrinks, so the new distance always fits.
        if instruction.is_jump() || instruction.is_branch() {
            instruction.off = distance as i16;
        } else {
            instruction.imm = distance as i32;
        }
    }

    /// Whether the instruction's target is a function.
    pub fn targets_function(&self, position: usize) -> bool {
        self.0[position].is_call() || self.0[position].is_wide()
    }

    /// Whether execution can continue with the next instruction.
    pub fn falls_through(&self, position: usize) -> bool {
        !(self.0[position].is_jump()
            || self.0[position].is_exit()
            || self.0[position].jump_to_stage().is_some())
    }
}
