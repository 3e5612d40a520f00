//! Emits the code that finds and checks the first question of a message (RFC 1035, section 4.1).

use sluice_plan::match_program::Operation::{Add, And, Or, ShiftLeft, ShiftRight, Subtract};
use sluice_plan::match_program::Relation::{Above, AtLeast, Equal};
use sluice_plan::match_program::{Builder, Label, Var};
use sluice_policy::pattern::DnsLabel;

/// Holds what was just loaded.
pub const VALUE: Var = Var::NETWORK;
/// The offset of a label's length byte. No code compares it with a constant, so the verifier never learns its range.
pub const CURSOR: Var = Var::TRANSPORT;
/// After [`parse`], the offset behind the name's final zero.
pub const END: Var = Var::END;
pub const SPAN: Var = Var::LENGTH;
pub const SPARE: Var = Var(4);
pub const HASH: Var = Var(5);
pub const RESULT: Var = Var(6);
/// The offset of the name, until [`parse`] ends.
const START: Var = RESULT;
/// A stack of the distances that the cursor has moved, one byte each.
pub const MOVES: Var = Var(7);
/// The positions of the last labels within the name, one byte each, with the last label in the lowest byte.
const POSITIONS: [Var; 2] = [Var(8), Var(9)];

pub const MAX_NAME: usize = 255;
const UDP_HEADER: u32 = 8;
const UDP_LENGTH: u32 = 4;
const DNS_HEADER: u32 = 12;
const QUESTION_COUNT: u32 = 4;
const TYPE_AND_CLASS: u64 = 4;

/// Emits the code that checks the question. That code falls through with [`CURSOR`] at the name, or exits with the result bits
/// `malformed`. It remembers the positions of as many of the name's last labels as `last_labels` says.
pub fn parse(code: &mut Builder, last_labels: usize, malformed: u64) {
    let no_datagram = code.label();
    let unreadable = code.label();
    let parsed = code.label();
    let name_offset = u64::from(UDP_HEADER + DNS_HEADER);
    require(code, UDP_HEADER.into(), no_datagram);
    code.load(VALUE, 2, Some(CURSOR), UDP_LENGTH);
    code.compute(VALUE, Add, CURSOR);
    lower_end_to_value(code);
    require(code, name_offset + 1 + TYPE_AND_CLASS, unreadable);
    code.load(VALUE, 2, Some(CURSOR), UDP_HEADER + QUESTION_COUNT);
    code.jump_if(VALUE, Equal, 0, unreadable);

    // From here on, every length byte must lie before END.
    code.compute(CURSOR, Add, name_offset);
    code.compute(END, Subtract, TYPE_AND_CLASS);
    code.set(VALUE, CURSOR);
    code.compute(VALUE, Add, MAX_NAME as u64);
    lower_end_to_value(code);
    code.set(START, CURSOR);
    let positions = &POSITIONS[..last_labels.div_ceil(8)];
    positions.iter().for_each(|word| code.opaque_zero(*word, CURSOR));
    // Programs have no loops, so this code repeats for each possible label. A label takes at least two bytes.
    for _ in 0..MAX_NAME.div_ceil(2) {
        code.load(VALUE, 1, Some(CURSOR), 0);
        code.jump_if(VALUE, Equal, 0, parsed);
        // This also rejects compression pointers: no name precedes the first question.
        code.jump_if(VALUE, Above, u64::from(DnsLabel::MAX_LENGTH), unreadable);
        push_position(code, positions);
        code.compute(CURSOR, Add, VALUE);
        code.compute(CURSOR, Add, 1);
        code.jump_if(CURSOR, AtLeast, END, unreadable);
    }
    code.bind(unreadable);
    code.exit(malformed);
    code.bind(no_datagram);
    code.exit(0);

    code.bind(parsed);
    code.set(END, CURSOR);
    code.compute(END, Add, 1);
    code.set(CURSOR, START);
}

/// Leaves in [`VALUE`] the position of the last `count` labels within the name. It is 0 unless another label precedes them.
pub fn position_of_last(code: &mut Builder, count: usize) {
    code.set(VALUE, POSITIONS[(count - 1) / 8]);
    code.compute(VALUE, ShiftRight, (count as u64 - 1) % 8 * 8);
    code.compute(VALUE, And, 0xff);
}

/// Jumps to `fail` unless this many bytes lie between the cursor and [`END`].
fn require(code: &mut Builder, bytes: u64, fail: Label) {
    code.set(VALUE, CURSOR);
    code.compute(VALUE, Add, bytes);
    code.jump_if(VALUE, Above, END, fail);
}

fn lower_end_to_value(code: &mut Builder) {
    let keep = code.label();
    code.jump_if(VALUE, AtLeast, END, keep);
    code.set(END, VALUE);
    code.bind(keep);
}

/// Shifts the cursor's position within the name into the lowest byte of `positions`.
fn push_position(code: &mut Builder, positions: &[Var]) {
    if let [low, high] = *positions {
        code.set(SPAN, low);
        code.compute(SPAN, ShiftRight, 56);
        code.compute(high, ShiftLeft, 8);
        code.compute(high, Or, SPAN);
    }
    if let Some(&low) = positions.first() {
        code.set(SPAN, CURSOR);
        code.compute(SPAN, Subtract, START);
        code.compute(low, ShiftLeft, 8);
        code.compute(low, Or, SPAN);
    }
}
