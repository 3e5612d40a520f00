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
    for (place, state) in before.iter().enumerate() {
        if let Some(state) = state {
            rewrite(&mut code.0[place], state, constants);
        }
    }
    before.iter().map(Option::is_some).collect()
}

/// Returns the register state before each instruction, or `None` if the instruction is unreachable.
fn propagate(code: &Code, constants: &Constants) -> Vec<Option<State>> {
    let mut before = vec![None; code.0.len()];
    let mut open = vec![(0, NOTHING_KNOWN)];
    while let Some((place, state)) = open.pop() {
        // Leave a jump beyond the end for the verifier to reject.
        let Some(known) = before.get_mut(place) else { continue };
        let joined = known.map_or(state, |known| join(&known, &state));
        if *known == Some(joined) {
            continue;
        }
        *known = Some(joined);
        follow(code, place, joined, constants, &mut open);
    }
    before
}

fn join(one: &State, other: &State) -> State {
    std::array::from_fn(|register| if one[register] == other[register] { one[register] } else { Unknown })
}

/// Queues the successors of an instruction with their register states.
fn follow(code: &Code, place: usize, state: State, constants: &Constants, open: &mut Vec<(usize, State)>) {
    let one = code.0[place];
    let taken = if one.is_branch() { decide(one, &state) } else { None };
    let after = execute(code, place, &state, constants);
    if let Some(target) = code.target(place).filter(|_| taken != Some(false)) {
        // A function may be called with any arguments.
        let is_function = one.is_call() || one.is_wide();
        open.push((target, if is_function { NOTHING_KNOWN } else { after }));
    }
    if code.falls_through(place) && taken != Some(true) {
        open.push((place + code.slots(place), after));
    }
}

fn execute(code: &Code, place: usize, state: &State, constants: &Constants) -> State {
    let one = code.0[place];
    let mut after: State =
        std::array::from_fn(
            |register| {
                if one.writes() >> register & 1 == 1 { Unknown } else { state[register] }
            },
        );
    if one.is_wide() {
        let high = code.0.get(place + 1).map_or(0, |second| second.imm as u32 as u64);
        after[usize::from(one.dst)] = match one.src {
            0 => Number(high << 32 | one.imm as u32 as u64),
            MAP_VALUE if one.imm == constants.map => Constant(high),
            _ => Unknown,
        };
    } else if one.is_load() || one.is_alu() {
        after[usize::from(one.dst)] = result(one, state, constants);
    }
    after
}

/// Returns the result of a load or an arithmetic instruction.
fn result(one: Instruction, state: &State, constants: &Constants) -> Value {
    if one.is_load() {
        return match state[usize::from(one.src)] {
            Constant(address) => {
                load(constants, address.wrapping_add_signed(one.off.into()), one.loaded_bytes())
            }
            _ => Unknown,
        };
    }
    match (one.class(), state[usize::from(one.dst)], right(one, state)) {
        // A non-zero offset marks a sign-extending move or signed arithmetic.
        _ if one.off != 0 => Unknown,
        (class::ALU64, _, right) if one.op() == op::MOV => right,
        (class::ALU64, Constant(address), Number(number)) if one.op() == op::ADD => {
            Constant(address.wrapping_add(number))
        }
        (_, _, Number(0)) if one.op() == op::AND => Number(0),
        (_, left, Number(right)) => {
            let left = match left {
                Number(left) => left,
                _ if one.op() == op::MOV => 0,
                _ => return Unknown,
            };
            let number = if one.class() == class::ALU64 {
                wide(one.op(), left, right)
            } else {
                narrow(one.op(), left as u32, right as u32).map(u64::from)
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
fn right(one: Instruction, state: &State) -> Value {
    match one.operand() {
        Some(register) => state[register],
        None => Number(one.imm as i64 as u64),
    }
}

fn wide(operation: u8, left: u64, right: u64) -> Option<u64> {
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

fn narrow(operation: u8, left: u32, right: u32) -> Option<u32> {
    Some(match operation {
        op::LSH => left << (right & 31),
        op::RSH => left >> (right & 31),
        op::ARSH => (left as i32 >> (right & 31)) as u32,
        // For these operations, the low 32 bits of the result depend only on the low 32 bits of the operands.
        _ => wide(operation, left.into(), right.into())? as u32,
    })
}

/// Whether a branch is taken, if that is known.
fn decide(one: Instruction, state: &State) -> Option<bool> {
    let (Number(mut left), Number(mut right)) = (state[usize::from(one.dst)], right(one, state)) else {
        return None;
    };
    let (mut left_signed, mut right_signed) = (left as i64, right as i64);
    if one.class() == class::JMP32 {
        (left_signed, right_signed) = ((left as i32).into(), (right as i32).into());
        (left, right) = ((left as u32).into(), (right as u32).into());
    }
    Some(match one.op() {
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

fn rewrite(one: &mut Instruction, state: &State, constants: &Constants) {
    if one.is_branch()
        && let Some(taken) = decide(*one, state)
    {
        *one = Instruction { off: if taken { one.off } else { 0 }, ..Instruction::NOTHING };
        return;
    }
    if (one.is_load() || one.is_alu())
        && let Number(number) = result(*one, state, constants)
        && let Some(moved) = moves(*one, number)
    {
        *one = moved;
        return;
    }
    if one.is_branch() && one.operand().is_some_and(|right| state[right] == Unknown) {
        swap_operands(one, state[usize::from(one.dst)]);
    }
    if let Some(Number(number)) = one.operand().map(|register| state[register]) {
        with_number(one, number);
    }
    if changes_nothing(*one) {
        *one = Instruction::NOTHING;
    }
}

/// Returns a one-slot move of `number` to the instruction's destination, if the number fits an immediate.
fn moves(one: Instruction, number: u64) -> Option<Instruction> {
    let (class, imm) = match (u32::try_from(number), i32::try_from(number as i64)) {
        (Ok(number), _) => (class::ALU, number as i32),
        (_, Ok(number)) => (class::ALU64, number),
        _ => return None,
    };
    Some(Instruction { code: class | op::MOV, dst: one.dst, src: 0, off: 0, imm })
}

/// Exchanges the sides of a comparison whose left side is known.
fn swap_operands(one: &mut Instruction, left: Value) {
    let swapped = match one.op() {
        op::JEQ | op::JNE | op::JSET => one.op(),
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
        one.code = one.code & !op::ALL | swapped;
        std::mem::swap(&mut one.dst, &mut one.src);
    }
}

/// Replaces a register operand with its known value.
fn with_number(one: &mut Instruction, number: u64) {
    let is_narrow = matches!(one.class(), class::ALU | class::JMP32);
    let imm = if is_narrow { Some(number as i32) } else { i32::try_from(number as i64).ok() };
    let is_shift = one.is_alu() && matches!(one.op(), op::LSH | op::RSH | op::ARSH);
    let is_plain = one.is_branch()
        || matches!(one.op(), op::ADD | op::SUB | op::MUL | op::OR | op::AND | op::XOR)
        // The verifier rejects a shift by the register's width or more.
        || (is_shift && number < if is_narrow { 32 } else { 64 });
    if let Some(imm) = imm.filter(|_| is_plain) {
        one.code &= !BY_REGISTER;
        one.src = 0;
        one.imm = imm;
    }
}

fn changes_nothing(one: Instruction) -> bool {
    // A 32-bit operation is never a no-op, because it clears the upper half.
    one.class() == class::ALU64
        && one.code & BY_REGISTER == 0
        && match one.op() {
            op::ADD | op::SUB | op::OR | op::XOR | op::LSH | op::RSH | op::ARSH => one.imm == 0,
            op::AND => one.imm == -1,
            op::MUL => one.imm == 1,
            _ => false,
        }
}
