//! Emits the comparisons of a rule's tests. Each falls through if the packet passes, and jumps to `fail` otherwise.

use std::ops::RangeInclusive;

use sluice_abi::shape::{Field, Shape, Transport};
use sluice_abi::{PATTERN_BYTES, Pattern, PatternLayer};

use super::emitter::{CONTEXT, NETWORK};
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::instruction::op;

/// The byte of a TCP header whose high four bits count its words.
const TCP_DATA_OFFSET: i16 = 12;

/// The field, or its high half.
const VALUE: u8 = 1;
/// The low half of an IPv6 address, or the length of a TCP header.
const SECOND_VALUE: u8 = 2;
const BOUND: u8 = 3;
/// The address from which a pattern's offset counts.
const BASE: u8 = 4;
/// The offsets of `data` and `data_end` in the context.
const DATA: i16 = 0;
const DATA_END: i16 = 4;

pub fn ranges(code: &mut Assembler, field: Field, ranges: &[RangeInclusive<u128>], fail: Label) {
    let Some((last, others)) = ranges.split_last() else { return code.jump(fail) };
    let reaches_both_ends = *ranges[0].start() == 0 && *last.end() == field.max();
    if !others.is_empty() && reaches_both_ends {
        // Few packets fall into the gaps, so the CPU predicts these branches.
        let gaps: Vec<_> =
            ranges.array_windows().map(|[lower, upper]| lower.end() + 1..=upper.start() - 1).collect();
        return jump_if_any(code, field, &gaps, fail);
    }
    let matched = code.label();
    jump_if_any(code, field, others, matched);
    let is_inside = range(code, field, last, fail);
    code.jump_if(!is_inside, fail);
    code.bind(matched);
}

/// Jumps to `target` if the field is in one of the ranges.
pub fn jump_if_any(code: &mut Assembler, field: Field, ranges: &[RangeInclusive<u128>], target: Label) {
    for values in ranges {
        let outside = code.label();
        let is_inside = range(code, field, values, outside);
        code.jump_if(is_inside, target);
        code.bind(outside);
    }
}

/// Emits all of a range test but its last comparison, which it returns.
fn range(code: &mut Assembler, field: Field, range: &RangeInclusive<u128>, outside: Label) -> Condition {
    let first = *range.start();
    let last = *range.end();
    let width = last.wrapping_sub(first);
    let is_prefix = width & width.wrapping_add(1) == 0 && first & width == 0;
    if is_prefix {
        let mask = (!width).to_be_bytes();
        let value = first.to_be_bytes();
        let unused = size_of::<u128>() - field.bytes;
        return masked(code, NETWORK, field.offset, &mask[unused..], &value[unused..], outside);
    }
    if field.bytes <= 4 {
        // The subtraction wraps for a value below `first`, so one comparison tests both bounds.
        code.load_big_endian(field.bytes, VALUE, NETWORK, field.offset);
        code.compute32(op::SUB, VALUE, Constant(first as u32));
        return Condition(VALUE, AtMost, Constant(width as u32));
    }
    // An IPv6 address takes two registers, so each bound takes two comparisons.
    let above_first = code.label();
    let compare_last = code.label();
    code.load_big_endian(8, VALUE, NETWORK, field.offset);
    code.load_big_endian(8, SECOND_VALUE, NETWORK, field.offset + 8);
    code.load_constant(BOUND, (first >> 64) as u64);
    code.jump_if(Condition(VALUE, Below, Register(BOUND)), outside);
    code.jump_if(Condition(VALUE, Above, Register(BOUND)), above_first);
    code.load_constant(BOUND, first as u64);
    code.jump_if(Condition(SECOND_VALUE, Below, Register(BOUND)), outside);
    code.bind(above_first);
    code.load_constant(BOUND, (last >> 64) as u64);
    code.jump_if(Condition(VALUE, Above, Register(BOUND)), outside);
    code.jump_if(Condition(VALUE, Equal, Register(BOUND)), compare_last);
    // The high half is below the last address's, so the low half does not matter.
    code.set(SECOND_VALUE, 0);
    code.bind(compare_last);
    code.load_constant(BOUND, last as u64);
    Condition(SECOND_VALUE, AtMost, Register(BOUND))
}

/// Compares masked bytes, up to four at a time. Emits all but the last comparison, which it returns.
pub fn masked(
    code: &mut Assembler,
    base: u8,
    offset: i16,
    mask: &[u8],
    value: &[u8],
    fail: Label,
) -> Condition {
    let mut position = 0;
    let mut pending: Option<Condition> = None;
    while position < mask.len() {
        let bytes = [4, 2].into_iter().find(|bytes| position + bytes <= mask.len()).unwrap_or(1);
        let word = |all: &[u8]| {
            all[position..position + bytes].iter().rfold(0, |word, byte| word << 8 | u32::from(*byte))
        };
        // The caller needs a comparison, even if the whole mask is zero.
        let must_compare = pending.is_none() && position + bytes == mask.len();
        if word(mask) != 0 || must_compare {
            if let Some(earlier) = pending {
                code.jump_if(!earlier, fail);
            }
            code.load(bytes, VALUE, base, offset + position as i16);
            if word(mask).count_ones() != 8 * bytes as u32 {
                code.compute32(op::AND, VALUE, Constant(word(mask)));
            }
            pending = Some(Condition(VALUE, Equal, Constant(word(value))));
        }
        position += bytes;
    }
    pending.unwrap_or(Condition(base, Equal, Register(base)))
}

pub fn pattern(code: &mut Assembler, shape: Shape, pattern: &Pattern, fail: Label) {
    let is_in = |layer: PatternLayer| pattern.layer == layer as u32;
    let is_payload = !is_in(PatternLayer::L2) && !is_in(PatternLayer::L3) && !is_in(PatternLayer::L4);
    // The TCP payload begins after a header of variable length.
    let is_variable = is_payload && shape.transport == Transport::Tcp;
    let start = if is_in(PatternLayer::L4) || is_variable {
        shape.transport()
    } else if is_payload {
        shape.headers()
    } else {
        0
    };
    let length = (pattern.length as usize).clamp(1, PATTERN_BYTES);
    let offset = start + pattern.offset as i16;
    let end = offset + length as i16;

    let base = if is_in(PatternLayer::L2) {
        code.load(4, BASE, CONTEXT, DATA);
        require_in_frame(code, end, fail);
        BASE
    } else if is_variable || end > shape.headers() {
        load_base_in_packet(code, shape, is_variable, end, fail);
        require_in_frame(code, end, fail);
        BASE
    } else {
        NETWORK
    };

    let mask = &bytemuck::bytes_of(&pattern.mask)[..length];
    let value = &bytemuck::bytes_of(&pattern.value)[..length];
    let holds = masked(code, base, offset, mask, value, fail);
    code.jump_if(!holds, fail);
}

/// Points [`BASE`] at the IP header. With `skips_tcp_header`, it adds the length of the TCP header.
///
/// Jumps to `fail` unless the IP packet has `end` bytes from there.
fn load_base_in_packet(code: &mut Assembler, shape: Shape, skips_tcp_header: bool, end: i16, fail: Label) {
    if skips_tcp_header {
        // The shift and the mask turn the number of words into bytes.
        code.load(1, SECOND_VALUE, NETWORK, shape.transport() + TCP_DATA_OFFSET);
        code.compute32(op::RSH, SECOND_VALUE, Constant(2));
        code.compute32(op::AND, SECOND_VALUE, Constant(0x3c));
    } else {
        code.set(SECOND_VALUE, 0);
    }
    let (field, counted_from) = shape.length();
    code.load_big_endian(field.bytes, VALUE, NETWORK, field.offset);
    code.address(BOUND, SECOND_VALUE, (end - counted_from).into());
    code.jump_if(Condition(BOUND, Above, Register(VALUE)), fail);
    code.copy(BASE, NETWORK);
    code.compute(op::ADD, BASE, Register(SECOND_VALUE));
}

/// Jumps to `fail` unless the frame's first buffer has `end` bytes from [`BASE`].
fn require_in_frame(code: &mut Assembler, end: i16, fail: Label) {
    code.address(VALUE, BASE, end.into());
    code.load(4, BOUND, CONTEXT, DATA_END);
    code.jump_if(Condition(VALUE, Above, Register(BOUND)), fail);
}

/// Loads an address as the compiled steps take it: IPv4 into the first register, and IPv6 into both.
pub fn load_address(code: &mut Assembler, [high, low]: [u8; 2], field: Field) {
    code.load_big_endian(field.bytes.min(8), high, NETWORK, field.offset);
    if field.bytes > 8 {
        code.load_big_endian(8, low, NETWORK, field.offset + 8);
    }
}
