//! Holds the state of the code generator, and emits the small steps that its parts share.

use std::mem::offset_of;
use std::os::fd::RawFd;

use sluice_abi::{COUNTER_SHARDS, Counted, Counter, Sampling, SharedMap, Stat, VERDICTS, handover};

use super::registers::{CONTEXT, INGRESS, LENGTH, Stack};
use super::stages::Stages;
use super::symbols::Symbols;
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Operand, Relation::*};
use crate::load::instruction::{FRAME as STACK, Instruction, op};

/// Test runs arrive on this interface.
const LOOPBACK: u32 = 1;
const GET_SMP_PROCESSOR_ID: i32 = 8;

pub struct Emitter<'a> {
    pub code: Assembler,
    pub stages: &'a Stages,
    pub symbols: &'a Symbols,
    pub stack: Stack,
    pub exits: Exits,
    /// The capacity of the counter array.
    slots: u32,
}

/// The labels of the code that all shapes share. `ending.rs` emits it.
#[derive(Clone, Copy)]
pub struct Exits {
    /// Counts and passes the packet.
    pub pass: Label,
    /// Counts and drops the packet.
    pub drop: Label,
    /// Runs the balancer, with its image in register 0.
    pub balance: Label,
    /// Reports the decision of a test run to the pipeline.
    pub report: Label,
    /// Defers a packet that the rules have passed.
    pub defer_passed: Label,
    /// Defers a packet before any rule.
    pub defer: Label,
    /// Defers with the handover already in its register.
    pub hand_over: Label,
}

impl<'a> Emitter<'a> {
    pub fn new(stages: &'a Stages, symbols: &'a Symbols, slots: u32) -> Emitter<'a> {
        let mut code = Assembler::default();
        let [pass, drop, balance, report, defer_passed, defer, hand_over] =
            std::array::from_fn(|_| code.label());
        let exits = Exits { pass, drop, balance, report, defer_passed, defer, hand_over };
        let stack = Stack::below(symbols.snippet_frame());
        Emitter { code, stages, symbols, stack, exits, slots }
    }

    pub fn counter_index(&self, counted: Counted, slot: u32) -> u32 {
        counted as u32 * self.slots + slot
    }

    pub fn jump_if_test_run(&mut self, target: Label) {
        self.code.load(4, 1, CONTEXT, INGRESS);
        self.code.jump_if(Condition(1, Equal, Constant(LOOPBACK)), target);
    }

    /// Leaves the address of a map's element in register 0.
    pub fn look_up(&mut self, map: RawFd, key: u32, missing: Label) {
        self.code.store(4, STACK, self.stack.key, Constant(key));
        self.code.load_map(1, map);
        self.code.look_up(self.stack.key, missing);
    }

    /// Adds the packet to the counter whose index is at this stack offset.
    pub fn count(&mut self, index: i16) {
        if self.stages.has_counter_shards {
            return self.count_in_shard(index);
        }
        let done = self.code.label();
        self.code.load_map(1, self.symbols.map(SharedMap::Counters));
        self.code.look_up(index, done);
        self.add(offset_of!(Counter, packets), Constant(1));
        self.add(offset_of!(Counter, bytes), Register(LENGTH));
        self.code.bind(done);
    }

    fn count_in_shard(&mut self, index: i16) {
        let done = self.code.label();
        self.code.load(4, 1, STACK, index);
        self.code.jump_if(Condition(1, AtLeast, Constant(self.slots * VERDICTS)), done);
        self.code.call_helper(GET_SMP_PROCESSOR_ID);
        self.code.compute32(op::AND, 0, Constant(COUNTER_SHARDS - 1));
        self.code.compute32(op::MUL, 0, Constant(self.slots * VERDICTS));
        self.code.load(4, 1, STACK, index);
        self.code.compute32(op::ADD, 0, Register(1));
        self.code.store(4, STACK, self.stack.key, Register(0));
        self.code.load_map(1, self.symbols.map(SharedMap::Counters));
        self.code.look_up(self.stack.key, done);
        self.code.compute(op::MOV, 1, Constant(1));
        self.code.add_atomically(0, offset_of!(Counter, packets) as i16, 1);
        self.code.add_atomically(0, offset_of!(Counter, bytes) as i16, LENGTH);
        self.code.bind(done);
    }

    /// Adds the packet to the counter of the rule that has passed it, if there is one.
    pub fn count_decision(&mut self) {
        let done = self.code.label();
        self.code.load(4, 1, STACK, self.stack.counter);
        self.code.jump_if(Condition(1, Equal, Constant(handover::NO_RULE)), done);
        self.count(self.stack.counter);
        self.code.bind(done);
    }

    /// Adds the packet to the node's total.
    pub fn count_packet(&mut self) {
        let done = self.code.label();
        if self.stages.samples {
            self.code.load(8, 0, STACK, self.stack.statistic);
        } else {
            self.look_up(self.symbols.map(SharedMap::Statistics), Stat::Packets as u32, done);
        }
        self.add(0, Constant(1));
        self.code.bind(done);
    }

    /// Jumps while a user watches the dropped packets.
    pub fn jump_if_streaming(&mut self, target: Label) {
        self.code.load_map_value(1, self.symbols.map(SharedMap::Sampling));
        self.code.load(8, 1, 1, offset_of!(Sampling, until) as i16);
        self.code.jump_if_zero(1, false, target);
    }

    /// Adds to a word of the map value in register 0.
    pub fn add(&mut self, field: usize, amount: Operand) {
        self.code.load(8, 1, 0, field as i16);
        self.code.compute(op::ADD, 1, amount);
        self.code.store(8, 0, field as i16, Register(1));
    }

    /// Copies a compiled function, which spares a call. It takes its arguments and leaves its result as in a call, and keeps the
    /// `live` registers.
    pub fn inline(&mut self, snippet: &[Instruction], live: &[u8]) {
        // The compiler takes registers from 6 upwards. In reverse order, a small function needs only the spare one.
        let reversed = |register: u8| if (6..=9).contains(&register) { 15 - register } else { register };
        let renamed =
            snippet.iter().map(|one| Instruction { dst: reversed(one.dst), src: reversed(one.src), ..*one });
        let written = renamed.clone().fold(0, |written, one| written | one.writes());
        let overwritten = live.iter().copied().filter(|register| written >> register & 1 == 1);
        let saved: Vec<(u8, i16)> = overwritten.zip(self.stack.saved).collect();
        saved.iter().for_each(|&(register, place)| self.code.store(8, STACK, place, Register(register)));
        self.code.inline(renamed);
        saved.iter().for_each(|&(register, place)| self.code.load(8, register, STACK, place));
    }
}
