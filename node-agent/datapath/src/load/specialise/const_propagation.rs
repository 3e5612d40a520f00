//! Propagates constants by finding the registers that hold a known value on every path to an instruction.

use crate::load::instruction::{BY_REGISTER, Code, Instruction, MAP_VALUE, REGISTERS, class, op};

/// The descriptor and contents of a frozen map.
pub struct Constants<'a> {
    pub map: i32,
    pub bytes: &'a [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Value {
    Unknown,
    Number(u64),
    /// A pointer to this offset in the constants.
    Constant(u64),
}

use Value::{Constant, Number, Unknown};

type State = [Value; REGISTERS];
const NOTHING_KNOWN: State = [Unknown; REGISTERS];

/// Replaces known results with immediates, and constant branches with a jump or a no-op. Returns whether each
/// instruction is reachable.
pub fn fold(code: &mut Code, constants: &Constants) -> Vec<bool> {
    let before = propagate(code, constants);
    for (position, state) in before.iter().enumerate() {
        if let Some(state) = state {
            rewrite(&mut code.0[position], state, constants);
        }
    }
    before.iter().map(Option::is_some).collect()
}

/// Returns the register state before each instruction, or `None` if the instruction is unreachable.
fn propagate(code: &Code, constants: &Constants) -> Vec<Option<State>> {
    let mut before = vec![None; code.0.len()];
    let mut pending = vec![(0, NOTHING_KNOWN)];
    while let Some((position, state)) = pending.pop() {
        // Leave a jump beyond the end for the verifier to reject.
        let Some(known) = before.get_mut(position) else { continue };
        let joined = known.map_or(state, |known| join(&known, &state));
        if *known == Some(joined) {
            continue;
        }
        *known = Some(joined);
        follow(code, position, joined, constants, &mut pending);
    }
    before
}

/// Keeps the values on which two paths agree.
fn join(left: &State, right: &State) -> State {
    std::array::from_fn(|register| if left[register] == right[register] { left[register] } else { Unknown })
}

/// Queues the successors of an instruction with their register states.
fn follow(
    code: &Code,
    position: usize,
    state: State,
    constants: &Constants,
    pending: &mut Vec<(usize, State)>,
) {
    let instruction = code.0[position];
    let taken = if instruction.is_branch() { decide(instruction, &state) } else { None };
    let after = execute(code, position, &state, constants);
    if taken != Some(false)
        && let Some(target) = code.target(position)
    {
        // A function may be called with any arguments.
        let is_function = instruction.is_call() || instruction.is_wide();
        pending.push((target, if is_function { NOTHING_KNOWN } else { after }));
    }
    if code.falls_through(position) && taken != Some(true) {
        pending.push((position + code.slots(position), after));
    }
}

/// Returns the register state after the instruction.
fn execute(code: &Code, position: usize, state: &State, constants: &Constants) -> State {
    let instruction = code.0[position];
    let written = instruction.writes();
    let mut after = *state;
    for (register, value) in after.iter_mut().enumerate() {
        if written >> register & 1 == 1 {
            *value = Unknown;
        }
    }
    if instruction.is_wide() {
        let high = code.0.get(position + 1).map_or(0, |second| second.imm as u32 as u64);
        after[usize::from(instruction.dst)] = match instruction.src {
            // The immediate is a plain number.
            0 => Number(high << 32 | instruction.imm as u32 as u64),
            MAP_VALUE if instruction.imm == constants.map => Constant(high),
            _ => Unknown,
        };
    } else if instruction.is_load() || instruction.is_alu() {
        after[usize::from(instruction.dst)] = result(instruction, state, constants);
    }
    after
}

/// Returns the result of a load or an arithmetic instruction.
fn result(instruction: Instruction, state: &State, constants: &Constants) -> Value {
    if instruction.is_load() {
        return match state[usize::from(instruction.src)] {
            Constant(address) => load(
                constants,
                address.wrapping_add_signed(instruction.off.into()),
                instruction.loaded_bytes(),
            ),
            _ => Unknown,
        };
    }
    // A non-zero offset marks a sign-extending move or signed arithmetic.
    if instruction.off != 0 {
        return Unknown;
    }
    match (instruction.class(), state[usize::from(instruction.dst)], right(instruction, state)) {
        (class::ALU64, _, right) if instruction.op() == op::MOV => right,
        (class::ALU64, Constant(address), Number(number)) if instruction.op() == op::ADD => {
            Constant(address.wrapping_add(number))
        }
        (_, _, Number(0)) if instruction.op() == op::AND => Number(0),
        (_, left, Number(right)) => {
            let left = match left {
                Number(left) => left,
                _ if instruction.op() == op::MOV => 0,
                _ => return Unknown,
            };
            let number = if instruction.class() == class::ALU64 {
                compute64(instruction.op(), left, right)
            } else {
                compute32(instruction.op(), left as u32, right as u32).map(u64::from)
            };
            number.map_or(Unknown, Number)
        }
        _ => Unknown,
    }
}

fn load(constants: &Constants, address: u64, length: usize) -> Value {
    let bytes =
        usize::try_from(address).ok().and_then(|from| constants.bytes.get(from..from.checked_add(length)?));
    let Some(bytes) = bytes else { return Unknown };
    let mut number = [0; 8];
    number[..length].copy_from_slice(bytes);
    Number(u64::from_le_bytes(number))
}

/// Returns the right operand of an arithmetic instruction or a comparison. The kernel sign-extends
/// immediates.
fn right(instruction: Instruction, state: &State) -> Value {
    match instruction.operand() {
        Some(register) => state[register],
        None => Number(instruction.imm as i64 as u64),
    }
}

fn compute64(operation: u8, left: u64, right: u64) -> Option<u64> {
    Some(match operation {
        op::ADD => left.wrapping_add(right),
        op::SUB => left.wrapping_sub(right),
        op::MUL => left.wrapping_mul(right),
        op::OR => left | right,
        op::AND => left & right,
        op::XOR => left ^ right,
        op::MOV => right,
        op::LSH => left << (right & 63),
        op::RSH => left >> (right & 63),
        op::ARSH => (left as i64 >> (right & 63)) as u64,
        _ => return None,
    })
}

fn compute32(operation: u8, left: u32, right: u32) -> Option<u32> {
    Some(match operation {
        op::LSH => left << (right & 31),
        op::RSH => left >> (right & 31),
        op::ARSH => (left as i32 >> (right & 31)) as u32,
        // For these operations, the low 32 bits of the result depend only on the low 32 bits of the operands.
        _ => compute64(operation, left.into(), right.into())? as u32,
    })
}

/// Whether a branch is taken, if that is known.
fn decide(instruction: Instruction, state: &State) -> Option<bool> {
    let Number(mut left) = state[usize::from(instruction.dst)] else { return None };
    let Number(mut right) = right(instruction, state) else { return None };
    let mut left_signed = left as i64;
    let mut right_signed = right as i64;
    if instruction.class() == class::JMP32 {
        left_signed = (left as i32).into();
        right_signed = (right as i32).into();
        left = (left as u32).into();
        right = (right as u32).into();
    }
    Some(match instruction.op() {
        op::JEQ => left == right,
        op::JNE => left != right,
        op::JGT => left > right,
        op::JGE => left >= right,
        op::JLT => left < right,
        op::JLE => left <= right,
        op::JSET => left & right != 0,
        op::JSGT => left_signed > right_signed,
        op::JSGE => left_signed >= right_signed,
        op::JSLT => left_signed < right_signed,
        op::JSLE => left_signed <= right_signed,
        _ => return None,
    })
}

fn rewrite(instruction: &mut Instruction, state: &State, constants: &Constants) {
    if instruction.is_branch()
        && let Some(taken) = decide(*instruction, state)
    {
        *instruction = Instruction { off: if taken { instruction.off } else { 0 }, ..Instruction::NOTHING };
        return;
    }
    if (instruction.is_load() || instruction.is_alu())
        && let Number(number) = result(*instruction, state, constants)
        && let Some(moved) = immediate_move(*instruction, number)
    {
        *instruction = moved;
        return;
    }
    if instruction.is_branch() && instruction.operand().is_some_and(|right| state[right] == Unknown) {
        swap_operands(instruction, state[usize::from(instruction.dst)]);
    }
    if let Some(Number(number)) = instruction.operand().map(|register| state[register]) {
        inline_operand(instruction, number);
    }
    if changes_nothing(*instruction) {
        *instruction = Instruction::NOTHING;
    }
}

/// Returns a one-slot move of `number` to the instruction's destination, if the number fits an immediate.
fn immediate_move(instruction: Instruction, number: u64) -> Option<Instruction> {
    let (class, imm) = match (u32::try_from(number), i32::try_from(number as i64)) {
        (Ok(number), _) => (class::ALU, number as i32),
        (_, Ok(number)) => (class::ALU64, number),
        _ => return None,
    };
    Some(Instruction { code: class | op::MOV, dst: instruction.dst, src: 0, off: 0, imm })
}

/// Exchanges the sides of a comparison whose left side is known.
fn swap_operands(instruction: &mut Instruction, left: Value) {
    let swapped = match instruction.op() {
        op::JEQ | op::JNE | op::JSET => instruction.op(),
        op::JGT => op::JLT,
        op::JLT => op::JGT,
        op::JGE => op::JLE,
        op::JLE => op::JGE,
        op::JSGT => op::JSLT,
        op::JSLT => op::JSGT,
        op::JSGE => op::JSLE,
        op::JSLE => op::JSGE,
        _ => return,
    };
    if matches!(left, Number(_)) {
        instruction.code = instruction.code & !op::ALL | swapped;
        std::mem::swap(&mut instruction.dst, &mut instruction.src);
    }
}

/// Replaces a register operand with its known value.
fn inline_operand(instruction: &mut Instruction, number: u64) {
    let is_narrow = matches!(instruction.class(), class::ALU | class::JMP32);
    let imm = if is_narrow { Some(number as i32) } else { i32::try_from(number as i64).ok() };
    let is_shift = instruction.is_alu() && matches!(instruction.op(), op::LSH | op::RSH | op::ARSH);
    let register_bits = if is_narrow { 32 } else { 64 };
    let takes_immediate = instruction.is_branch()
        || matches!(instruction.op(), op::ADD | op::SUB | op::MUL | op::OR | op::AND | op::XOR)
        // The verifier rejects a shift by the register's width or more.
        || (is_shift && number < register_bits);
    if takes_immediate && let Some(imm) = imm {
        instruction.code &= !BY_REGISTER;
        instruction.src = 0;
        instruction.imm = imm;
    }
}

fn changes_nothing(instruction: Instruction) -> bool {
    // A 32-bit operation is never a no-op, because it clears the upper half.
    instruction.class() == class::ALU64
        && instruction.code & BY_REGISTER == 0
        && match instruction.op() {
            op::ADD | op::SUB | op::OR | op::XOR | op::LSH | op::RSH | op::ARSH => instruction.imm == 0,
            op::AND => instruction.imm == -1,
            op::MUL => instruction.imm == 1,
            _ => false,
        }
}
