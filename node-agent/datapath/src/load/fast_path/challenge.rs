//! Emits the SYN challenge. A Challenge rule only notes its entry, and the packet is challenged once the later rules have passed it.
//!
//! The pipeline can take a chosen packet over at that entry, because no rule counts or charges it in between.

use sluice_abi::{Counted, defence_result, handover};

use super::emitter::Emitter;
use super::registers::{CONTEXT, FRAME, LENGTH, SPARE, Stack};
use super::rule::Rule;
use super::shape::{NETWORK, Shape};
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::entry::HANDOVER;
use crate::load::instruction::{FRAME as STACK, Instruction, op};

const SYN: u32 = 0x02;
const SYN_RST_ACK: u32 = 0x16;

/// The verifier cannot tell that the slot is read only after a rule has written it, so this writes it too.
pub fn prepare(code: &mut Assembler, stack: &Stack) {
    for place in [stack.chosen, stack.chosen_slot] {
        code.store(2, STACK, place, Constant(handover::END));
    }
}

pub fn choose(emitter: &mut Emitter, rule: &Rule) {
    const { assert!(sluice_abi::MAX_SLOTS <= 1 << u16::BITS) };
    emitter.code.store(2, STACK, emitter.stack.chosen, Constant(rule.entry.into()));
    emitter.code.store(2, STACK, emitter.stack.chosen_slot, Constant(rule.slot));
}

/// Leaves a chosen packet to the pipeline.
pub fn defer_chosen(emitter: &mut Emitter) {
    emitter.code.load(2, HANDOVER, STACK, emitter.stack.chosen);
    emitter.code.jump_if(Condition(HANDOVER, NotEqual, Constant(handover::END)), emitter.exits.hand_over);
}

/// Falls through for every packet but a chosen SYN.
pub fn emit(emitter: &mut Emitter, shape: Shape) {
    let [is_syn, defer, done] = std::array::from_fn(|_| emitter.code.label());
    let symbols = emitter.symbols;
    emitter.code.load(2, 1, STACK, emitter.stack.chosen);
    emitter.code.jump_if(Condition(1, Equal, Constant(handover::END)), done);
    emitter.jump_if_test_run(done);
    emitter.code.load(1, 1, FRAME, shape.transport() + 13);
    emitter.code.compute32(op::AND, 1, Constant(SYN_RST_ACK));
    emitter.code.jump_if(Condition(1, Equal, Constant(SYN)), is_syn);
    count(emitter, Counted::Continue);
    emitter.code.jump(done);

    emitter.code.bind(is_syn);
    reply(emitter, &symbols.challenges[usize::from(shape.is_v6)], defer);

    emitter.code.bind(defer);
    emitter.code.load(2, HANDOVER, STACK, emitter.stack.chosen);
    emitter.code.jump(emitter.exits.hand_over);
    emitter.code.bind(done);
}

/// Runs a program of `ebpf/src/challenge/fast.rs`, and counts a drop in the chosen slot. Register 3 may hold a third argument.
pub fn reply(emitter: &mut Emitter, program: &[Instruction], defer: Label) {
    if emitter.stages.streams_drops {
        emitter.jump_if_streaming(defer);
    }
    emitter.code.compute(op::MOV, 1, Register(CONTEXT));
    emitter.code.address(2, FRAME, NETWORK.into());
    emitter.inline(program, &[CONTEXT, LENGTH]);
    emitter.code.jump_if(Condition(0, Equal, Constant(defence_result::UNDECIDED)), defer);
    emitter.code.compute32(op::MOV, SPARE, Register(0));
    emitter.count_packet();
    emitter.count_decision();
    count(emitter, Counted::Drop);
    emitter.code.exit(Register(SPARE));
}

/// Adds the packet to a counter of the entry that has chosen it.
fn count(emitter: &mut Emitter, counted: Counted) {
    let (first, key) = (emitter.counter_index(counted, 0), emitter.stack.key);
    emitter.code.load(2, 1, STACK, emitter.stack.chosen_slot);
    emitter.code.compute32(op::ADD, 1, Constant(first));
    emitter.code.store(4, STACK, key, Register(1));
    emitter.count(key);
}
