//! Emits the lookup of the armed rules. `ebpf/abi/src/armed_index.rs` describes their index, and compiled code judges the packet.

use std::mem::offset_of;

use sluice_abi::armed_index::{ArmedIndex, Excluded, step};
use sluice_abi::{ArmedRules, Counted, SharedMap};

use super::challenge;
use super::emitter::Emitter;
use super::registers::{CONTEXT, FRAME, LENGTH, SPARE};
use super::shape::{Field, Fragment, NETWORK, Shape, Transport};
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::instruction::{FRAME as STACK, op};

/// The third and the fourth argument of the compiled code.
const INDEX: u8 = 3;
const EXCLUDED: u8 = 4;

/// Whether the fast path applies the armed rules to this shape.
pub fn covers(shape: Shape) -> bool {
    program_of(shape).is_some()
}

/// Returns a position in `Symbols::armed`.
fn program_of(shape: Shape) -> Option<usize> {
    match (shape.transport, shape.fragment) {
        (Transport::Tcp, Fragment::Whole) => Some(usize::from(shape.is_v6)),
        (Transport::Udp, Fragment::Whole) => Some(2 + usize::from(shape.is_v6)),
        // Nearly all reflectors answer over IPv4, and more code would slow every load down.
        _ if shape.is_v6 => None,
        (Transport::Udp, Fragment::First) => Some(4),
        (_, Fragment::Later) => Some(5),
        _ => None,
    }
}

/// Defers a RST while it may answer an armed challenge. A filter could otherwise drop it.
pub fn defer_reset(emitter: &mut Emitter, other: Label) {
    load_index(emitter, other);
    if emitter.symbols.armed[0].is_empty() {
        return emitter.code.jump(emitter.exits.defer);
    }
    emitter.code.load(4, 1, INDEX, offset_of!(ArmedIndex, ignores_resets) as i16);
    emitter.code.jump_if_zero(1, true, emitter.exits.defer);
}

/// Falls through for a packet that the armed rules pass.
pub fn emit(emitter: &mut Emitter, shape: Shape) {
    let (passed, symbols) = (emitter.code.label(), emitter.symbols);
    load_index(emitter, passed);
    if let Some(program) = program_of(shape).filter(|program| !symbols.armed[*program].is_empty()) {
        exclude_rules(&mut emitter.code, shape, passed);
        emitter.code.compute(op::MOV, 1, Register(CONTEXT));
        emitter.code.address(2, FRAME, NETWORK.into());
        emitter.inline(&symbols.armed[program], &[CONTEXT, FRAME, LENGTH]);
        take_step(emitter, shape, passed);
    } else {
        emitter.code.jump(emitter.exits.defer_passed);
    }
    emitter.code.bind(passed);
}

fn load_index(emitter: &mut Emitter, unarmed: Label) {
    let Emitter { code, symbols, .. } = emitter;
    code.load_map_value(1, symbols.map(SharedMap::Armed));
    code.load(8, 1, 1, offset_of!(ArmedRules, armed) as i16);
    code.jump_if_zero(1, true, unarmed);
    if !symbols.armed[0].is_empty() {
        code.load_map_value(INDEX, symbols.map(SharedMap::ArmedIndex));
    }
}

/// Jumps to `none` as soon as the tables have excluded every rule.
fn exclude_rules(code: &mut Assembler, shape: Shape, none: Label) {
    let last_byte = |field: Field| field.offset + field.bytes as i16 - 1;
    let (port, family) =
        (last_byte(shape.destination_port()), usize::from(shape.is_v6) * size_of::<Excluded>());
    let address = (offset_of!(ArmedIndex, by_address), last_byte(shape.destination()));
    let tables: &[_] = match shape.transport {
        Transport::Tcp => &[
            (offset_of!(ArmedIndex, by_tcp_port) + family, port),
            (offset_of!(ArmedIndex, by_tcp_flags), shape.transport() + 13),
            address,
        ],
        Transport::Udp => &[
            (offset_of!(ArmedIndex, by_udp_port) + family, port),
            (offset_of!(ArmedIndex, by_source_port), last_byte(shape.source_port())),
            address,
        ],
        _ => &[(offset_of!(ArmedIndex, by_fragment_protocol), shape.protocol().offset), address],
    };
    for (number, &(table, byte)) in tables.iter().enumerate() {
        code.load(1, 1, FRAME, byte);
        code.compute(op::LSH, 1, Constant(3));
        code.compute(op::ADD, 1, Register(INDEX));
        code.load(8, if number == 0 { EXCLUDED } else { 1 }, 1, table as i16);
        if number > 0 {
            code.compute(op::OR, EXCLUDED, Register(1));
        }
        code.jump_on(op::JEQ, EXCLUDED, Constant(u32::MAX), none);
    }
}

/// Acts on the [`step`] in register 0.
fn take_step(emitter: &mut Emitter, shape: Shape, passed: Label) {
    let (exits, symbols, first_counter) =
        (emitter.exits, emitter.symbols, emitter.counter_index(Counted::Drop, 0));
    let reply = if shape.is_ordinary() { emitter.code.label() } else { exits.defer_passed };
    let code = &mut emitter.code;
    code.jump_if(Condition(0, Equal, Constant(step::PASS)), passed);
    code.jump_if(Condition(0, Equal, Constant(step::DEFER)), exits.defer_passed);
    code.compute32(op::MOV, SPARE, Register(0));
    code.compute32(op::RSH, SPARE, Constant(step::SLOT_SHIFT));
    code.compute32(op::AND, 0, Constant(step::MASK));
    code.jump_if(Condition(0, NotEqual, Constant(step::DROP)), reply);
    emitter.count_decision();
    emitter.code.compute32(op::ADD, SPARE, Constant(first_counter));
    emitter.code.store(4, STACK, emitter.stack.counter, Register(SPARE));
    emitter.code.jump(exits.drop);
    if !shape.is_ordinary() {
        return;
    }

    emitter.code.bind(reply);
    emitter.code.store(2, STACK, emitter.stack.chosen_slot, Register(SPARE));
    let programs = if shape.transport == Transport::Tcp {
        &symbols.challenges
    } else {
        emitter.code.load_map_value(3, symbols.map(SharedMap::ArmedIndex));
        emitter.code.load(4, 3, 3, offset_of!(ArmedIndex, generic) as i16);
        &symbols.truncations
    };
    challenge::reply(emitter, &programs[usize::from(shape.is_v6)], exits.defer_passed);
}
