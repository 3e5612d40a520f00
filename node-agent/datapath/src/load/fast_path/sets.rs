//! Emits address set tests. The compiled program's functions do the lookup (`ebpf/src/sets.rs`).

use std::mem::offset_of;
use std::os::fd::RawFd;

use sluice_abi::{SET_BLOCK, SET_CELLS, SetHead, SetNode, set_place};

use super::compare::FRAME;
use super::rule::Field;
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::instruction::{FRAME as STACK, op};

/// Stack offset of the map key.
const KEY: i16 = -8;
/// A register that survives calls.
const SAVED: u8 = 9;
const BUCKETS_PER_CELL_BLOCK: u32 = (SET_BLOCK / size_of::<u32>()) as u32;

pub struct Lookup {
    /// The position of the lookup function for the field's address family.
    pub function: usize,
    /// The map of all sets.
    pub sets: RawFd,
    /// Whether few packets are members, as with the exemptions of a mitigation during a flood.
    pub expects_miss: bool,
}

/// Falls through if the address is in one of the sets, and jumps to `fail` otherwise.
pub fn test(code: &mut Assembler, field: Field, places: &[u32], lookup: &Lookup, fail: Label) {
    let (found, is_v6) = (code.label(), field.bytes == 16);
    for (number, place) in (1..).zip(places) {
        let (element, is_last) = (set_place(*place, is_v6), number == places.len());
        let miss = if is_last { fail } else { code.label() };
        if lookup.expects_miss && !is_v6 {
            rule_out(code, field, lookup.sets, element, miss);
        }
        code.compute32(op::MOV, 1, Constant(element));
        code.load_big_endian(field.bytes.min(8), 2, FRAME, field.offset);
        if is_v6 {
            code.load_big_endian(8, 3, FRAME, field.offset + 8);
        }
        code.call_function(lookup.function);
        if is_last {
            code.jump_if(Condition(0, Equal, Constant(0)), fail);
        } else {
            code.jump_if(Condition(0, NotEqual, Constant(0)), found);
            code.bind(miss);
        }
    }
    code.bind(found);
}

/// Jumps to `miss` if the set's first node shows that an IPv4 address is no member: it is outside the node's span, or in an empty cell.
///
/// That saves a call, which is expensive where the kernel guards returns against speculation. A member pays for these steps twice.
fn rule_out(code: &mut Assembler, field: Field, sets: RawFd, element: u32, miss: Label) {
    let (within, undecided) = (code.label(), code.label());
    let node = |offset: usize| (size_of::<SetHead>() + offset) as i16;
    code.store(4, STACK, KEY, Constant(element));
    code.load_map(1, sets);
    code.look_up(KEY, miss);
    code.compute(op::MOV, SAVED, Register(0));
    code.store(4, STACK, KEY, Constant(0));
    code.compute(op::MOV, 1, Register(SAVED));
    code.look_up(KEY, miss);

    // An IPv4 bound is the second half of its field.
    code.load_big_endian(4, 3, FRAME, field.offset);
    code.load(8, 1, 0, node(offset_of!(SetNode, lowest) + 8));
    code.jump_if(Condition(3, Below, Register(1)), miss);
    code.load(8, 2, 0, node(offset_of!(SetNode, highest) + 8));
    code.jump_if(Condition(3, Below, Register(2)), within);
    // An odd number of bounds leaves the last range open.
    code.load(4, 2, 0, node(offset_of!(SetNode, bounds)));
    code.compute32(op::AND, 2, Constant(1));
    code.jump_if(Condition(2, Equal, Constant(0)), miss);
    code.jump(undecided);

    code.bind(within);
    code.load(8, 2, 0, node(offset_of!(SetNode, scale)));
    code.jump_if_zero(2, true, undecided);
    code.compute(op::SUB, 3, Register(1));
    code.compute(op::MUL, 3, Register(2));
    code.compute(op::RSH, 3, Constant(32));
    // Register 3 is now the cell. The first node's buckets begin at 0.
    code.compute(op::MOV, 1, Register(3));
    code.compute(op::RSH, 1, Constant((SET_CELLS * BUCKETS_PER_CELL_BLOCK).ilog2()));
    code.load(4, 2, 0, offset_of!(SetHead, cells) as i16);
    code.compute(op::ADD, 2, Register(1));
    code.store(4, STACK, KEY, Register(2));
    code.compute(op::MOV, 1, Register(SAVED));
    code.compute(op::MOV, SAVED, Register(3));
    code.look_up(KEY, miss);

    // The cells of a block are consecutive bits, with the lowest bit of each byte first.
    code.compute(op::MOV, 1, Register(SAVED));
    code.compute(op::RSH, 1, Constant(3));
    code.compute(op::AND, 1, Constant(SET_BLOCK as u32 - 1));
    code.compute(op::ADD, 0, Register(1));
    code.load(1, 1, 0, 0);
    code.compute(op::AND, SAVED, Constant(7));
    code.compute(op::RSH, 1, Register(SAVED));
    code.compute(op::AND, 1, Constant(1));
    code.jump_if(Condition(1, Equal, Constant(0)), miss);
    code.bind(undecided);
}
