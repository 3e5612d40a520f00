//! Emits the comparisons of a rule's tests. Each falls through if the packet passes, and jumps to `fail` otherwise.

use std::ops::RangeInclusive;

use sluice_abi::{PATTERN_BYTES, Pattern, PatternLayer};

use super::registers::{CONTEXT, DATA, DATA_END, FRAME};
use super::shape::{Field, NETWORK, Shape, Transport};
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::instruction::op;

pub fn ranges(code: &mut Assembler, field: Field, ranges: &[RangeInclusive<u128>], fail: Label) {
    let Some((last, others)) = ranges.split_last() else { return code.jump(fail) };
    if !others.is_empty() && *ranges[0].start() == 0 && *last.end() == field.max() {
        // Few packets fall into the gaps, so the CPU predicts these branches.
        let gaps: Vec<_> = ranges.windows(2).map(|pair| pair[0].end() + 1..=pair[1].start() - 1).collect();
        return jump_if_any(code, field, &gaps, fail);
    }
    let found = code.label();
    jump_if_any(code, field, others, found);
    let is_inside = range(code, field, last, fail);
    code.jump_if(!is_inside, fail);
    code.bind(found);
}

/// Jumps to `target` if the field is in one of the ranges.
pub fn jump_if_any(code: &mut Assembler, field: Field, ranges: &[RangeInclusive<u128>], target: Label) {
    for one in ranges {
        let outside = code.label();
        let is_inside = range(code, field, one, outside);
        code.jump_if(is_inside, target);
        code.bind(outside);
    }
}

/// Emits all of a range test but its last comparison, which it returns.
fn range(code: &mut Assembler, field: Field, range: &RangeInclusive<u128>, outside: Label) -> Condition {
    let (first, last) = (*range.start(), *range.end());
    let width = last.wrapping_sub(first);
    let is_prefix = width & width.wrapping_add(1) == 0 && first & width == 0;
    if is_prefix {
        let [mask, value] = [!width, first].map(u128::to_be_bytes);
        let unused = 16 - field.bytes;
        return masked(code, FRAME, field.offset, &mask[unused..], &value[unused..], outside);
    }
    if field.bytes <= 4 {
        code.load_big_endian(field.bytes, 1, FRAME, field.offset);
        code.compute32(op::SUB, 1, Constant(first as u32));
        return Condition(1, AtMost, Constant(width as u32));
    }
    let (above_first, compare_last) = (code.label(), code.label());
    code.load_big_endian(8, 1, FRAME, field.offset);
    code.load_big_endian(8, 2, FRAME, field.offset + 8);
    code.load_constant(3, (first >> 64) as u64);
    code.jump_if(Condition(1, Below, Register(3)), outside);
    code.jump_if(Condition(1, Above, Register(3)), above_first);
    code.load_constant(3, first as u64);
    code.jump_if(Condition(2, Below, Register(3)), outside);
    code.bind(above_first);
    code.load_constant(3, (last >> 64) as u64);
    code.jump_if(Condition(1, Above, Register(3)), outside);
    code.jump_if(Condition(1, Equal, Register(3)), compare_last);
    // The high half is below the last address's, so the low half does not matter.
    code.compute(op::MOV, 2, Constant(0));
    code.bind(compare_last);
    code.load_constant(3, last as u64);
    Condition(2, AtMost, Register(3))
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
    let (mut at, mut pending) = (0, None::<Condition>);
    while at < mask.len() {
        let bytes = [4, 2].into_iter().find(|bytes| at + bytes <= mask.len()).unwrap_or(1);
        let word =
            |all: &[u8]| all[at..at + bytes].iter().rfold(0, |word, byte| word << 8 | u32::from(*byte));
        let is_only_chance = pending.is_none() && at + bytes == mask.len();
        if word(mask) != 0 || is_only_chance {
            if let Some(earlier) = pending {
                code.jump_if(!earlier, fail);
            }
            code.load(bytes, 1, base, offset + at as i16);
            if word(mask).count_ones() != 8 * bytes as u32 {
                code.compute32(op::AND, 1, Constant(word(mask)));
            }
            pending = Some(Condition(1, Equal, Constant(word(value))));
        }
        at += bytes;
    }
    pending.unwrap_or(Condition(base, Equal, Register(base)))
}

pub fn pattern(code: &mut Assembler, shape: Shape, pattern: &Pattern, fail: Label) {
    let is = |layer: PatternLayer| pattern.layer == layer as u32;
    let length = (pattern.length as usize).clamp(1, PATTERN_BYTES);
    let layers = [(PatternLayer::L2, 0), (PatternLayer::L3, NETWORK), (PatternLayer::L4, shape.transport())];
    let start = layers.into_iter().find(|(layer, _)| is(*layer)).map(|(_, start)| start);
    // The TCP payload begins after a header of variable length, which register 2 then holds.
    let is_variable = start.is_none() && shape.transport == Transport::Tcp;
    let start = start.unwrap_or(if is_variable { shape.transport() } else { shape.headers() });
    let offset = start + pattern.offset as i16;
    let end = offset + length as i16;
    let mut base = FRAME;
    if is(PatternLayer::L2) {
        // The offset includes the VLAN tag, which `FRAME` has skipped.
        base = 4;
        code.load(4, base, CONTEXT, DATA);
        require_bytes(code, base, end, fail);
    } else if is_variable || end > shape.headers() {
        if is_variable {
            tcp_header_length(code, 2, shape);
        } else {
            code.compute(op::MOV, 2, Constant(0));
        }
        let (field, counted_from) = shape.length();
        code.load_big_endian(field.bytes, 1, FRAME, field.offset);
        code.address(3, 2, (end - counted_from).into());
        code.jump_if(Condition(3, Above, Register(1)), fail);
        base = 4;
        code.compute(op::MOV, base, Register(FRAME));
        code.compute(op::ADD, base, Register(2));
        require_bytes(code, base, end, fail);
    }
    let [mask, value] = [&pattern.mask, &pattern.value].map(|words| &bytemuck::bytes_of(words)[..length]);
    let holds = masked(code, base, offset, mask, value, fail);
    code.jump_if(!holds, fail);
}

fn require_bytes(code: &mut Assembler, base: u8, bytes: i16, fail: Label) {
    code.address(1, base, bytes.into());
    code.load(4, 3, CONTEXT, DATA_END);
    code.jump_if(Condition(1, Above, Register(3)), fail);
}

/// Loads an address as the compiled functions take it: IPv4 into one register, and IPv6 into that one and the next.
pub fn load_address(code: &mut Assembler, register: u8, field: Field) {
    code.load_big_endian(field.bytes.min(8), register, FRAME, field.offset);
    if field.bytes > 8 {
        code.load_big_endian(8, register + 1, FRAME, field.offset + 8);
    }
}

pub fn tcp_header_length(code: &mut Assembler, register: u8, shape: Shape) {
    code.load(1, register, FRAME, shape.transport() + 12);
    code.compute32(op::RSH, register, Constant(2));
    code.compute32(op::AND, register, Constant(0x3c));
}
