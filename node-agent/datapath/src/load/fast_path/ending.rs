//! Emits the end of the fast path: the balancer, the counters, the drop stream and the way into the pipeline.

use std::mem::offset_of;

use sluice_abi::{
    Counted, DEFER, ImageHeader, SharedMap, Stage, VIP_FILTER_MULTIPLIER, VIP_FILTER_SHIFT, handover,
    sample_origin,
};

use super::emitter::Emitter;
use super::registers::{CONTEXT, FRAME, LENGTH, SPARE};
use super::shape::{Shape, Transport};
use super::standby;
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Relation::*};
use crate::load::entry::HANDOVER;
use crate::load::instruction::{FRAME as STACK, op};

const XDP_DROP: u32 = 1;
const XDP_PASS: u32 = 2;
/// Holds the verdict while the packet is counted.
const VERDICT: u8 = SPARE;

/// Applies the armed rules to a packet that the filters have passed, and sends it to the balancer if its destination may be a VIP.
pub fn leave_filters(emitter: &mut Emitter, shape: Shape) {
    let exits = emitter.exits;
    emitter.jump_if_test_run(exits.report);
    if emitter.stages.defers_handshakes() && shape.transport == Transport::Tcp {
        defer_handshake(emitter, shape);
    }
    if emitter.stages.has_standby {
        standby::emit(emitter, shape);
    }
    if emitter.stages.balances {
        emitter.look_up(emitter.symbols.image, 0, exits.pass);
        let (code, destination) = (&mut emitter.code, shape.destination());
        code.compute(op::MOV, 1, Register(0));
        code.look_up(emitter.stack.key, exits.pass);
        // This is `ImageHeader::add_to_filter`.
        code.load(4, 1, FRAME, destination.offset + destination.bytes as i16 - 4);
        code.compute32(op::MUL, 1, Constant(VIP_FILTER_MULTIPLIER));
        code.compute32(op::RSH, 1, Constant(VIP_FILTER_SHIFT));
        code.compute(op::MOV, 2, Register(1));
        code.compute(op::RSH, 2, Constant(6));
        code.compute(op::LSH, 2, Constant(3));
        code.compute(op::ADD, 2, Register(0));
        code.load(8, 2, 2, offset_of!(ImageHeader, vip_filter) as i16);
        code.compute(op::AND, 1, Constant(63));
        code.compute(op::RSH, 2, Register(1));
        code.jump_on(
            op::JSET,
            2,
            Constant(1),
            if shape.is_ordinary() { exits.balance } else { exits.defer_passed },
        );
    }
    emitter.code.jump(exits.pass);
}

/// Defers a segment whose acknowledgment number the node expects. This is `syn_ack_index` and `expected_ack` of `sluice_abi::proof`.
fn defer_handshake(emitter: &mut Emitter, shape: Shape) {
    let (code, ack) = (&mut emitter.code, shape.transport() + 8);
    let other = code.label();
    code.load(2, 1, FRAME, ack);
    code.store(4, STACK, emitter.stack.key, Register(1));
    code.load_map(1, emitter.symbols.map(SharedMap::Proofs));
    code.look_up(emitter.stack.key, other);
    code.load(4, 1, FRAME, ack);
    code.compute32(op::OR, 1, Constant(1));
    code.load(4, 2, 0, 0);
    code.jump_if(Condition(1, Equal, Register(2)), emitter.exits.defer_passed);
    code.bind(other);
}

/// Emits the code of all exits. It falls through into the pipeline.
pub fn emit(emitter: &mut Emitter) -> Option<()> {
    drop(emitter)?;
    pass(emitter);
    defer(emitter);
    Some(())
}

fn drop(emitter: &mut Emitter) -> Option<()> {
    emitter.code.bind(emitter.exits.drop);
    emitter.jump_if_test_run(emitter.exits.report);
    emitter.count_packet();
    emitter.count(emitter.stack.counter);
    if emitter.stages.streams_drops {
        let [stream, sample] = std::array::from_fn(|_| emitter.code.label());
        let (first_counter, counter, symbols) =
            (emitter.counter_index(Counted::Drop, 0), emitter.stack.counter, emitter.symbols);
        let load_slot = |code: &mut Assembler, register| {
            code.load(4, register, STACK, counter);
            code.compute32(op::SUB, register, Constant(first_counter));
        };
        emitter.jump_if_streaming(stream);
        emitter.code.exit(Constant(XDP_DROP));

        emitter.code.bind(stream);
        load_slot(&mut emitter.code, 1);
        emitter.inline(&symbols.choose_drop, &[CONTEXT, LENGTH]);
        let code = &mut emitter.code;
        code.jump_if(Condition(0, NotEqual, Constant(0)), sample);
        code.exit(Constant(XDP_DROP));

        code.bind(sample);
        load_slot(code, 3);
        code.compute(op::LSH, 3, Constant(32));
        code.load_constant(1, sample_origin(Stage::Filter as u8, XDP_DROP, u16::MAX, 0));
        code.compute(op::OR, 3, Register(1));
        code.compute(op::MOV, 1, Register(CONTEXT));
        code.compute(op::MOV, 2, Register(LENGTH));
        code.call_function(emitter.symbols.sample_drop?);
    }
    emitter.code.exit(Constant(XDP_DROP));
    Some(())
}

fn pass(emitter: &mut Emitter) {
    let decided = emitter.code.label();
    let (exits, symbols) = (emitter.exits, emitter.symbols);
    emitter.code.bind(exits.balance);
    emitter.code.compute(op::MOV, 1, Register(CONTEXT));
    emitter.code.compute(op::MOV, 2, Register(0));
    emitter.inline(&symbols.balancer, &[CONTEXT, LENGTH]);
    emitter.code.compute32(op::MOV, VERDICT, Register(0));
    emitter.code.jump_if(Condition(VERDICT, NotEqual, Constant(DEFER)), decided);
    emitter.code.jump(exits.defer_passed);

    emitter.code.bind(exits.pass);
    emitter.code.compute32(op::MOV, VERDICT, Constant(XDP_PASS));
    emitter.code.bind(decided);
    emitter.count_packet();
    emitter.count_decision();
    emitter.code.exit(Register(VERDICT));
}

fn defer(emitter: &mut Emitter) {
    let Emitter { code, exits, stack, stages, .. } = emitter;
    code.bind(exits.report);
    code.load(4, HANDOVER, STACK, stack.counter);
    code.compute32(op::OR, HANDOVER, Constant(handover::DECIDED));
    code.jump(exits.hand_over);
    code.bind(exits.defer_passed);
    if stages.resumes {
        code.load(2, HANDOVER, STACK, stack.entry);
        code.jump(exits.hand_over);
    }
    code.bind(exits.defer);
    code.compute32(op::MOV, HANDOVER, Constant(0));
    code.bind(exits.hand_over);
    code.compute(op::MOV, 1, Register(CONTEXT));
}
