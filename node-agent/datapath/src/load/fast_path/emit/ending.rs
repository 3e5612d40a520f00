//! Emits the end of the fast path: the balancer's turn, counting and the return.

use std::mem::offset_of;

use sluice_abi::{Counter, DEFER, Feature, SAMPLING_MULTIPLIER, Sampling, Stat};

use super::{CONTEXT, Emitter, LENGTH};
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Condition, Operand, Relation::*};
use crate::load::instruction::{FRAME as STACK, op};
use crate::test_run::XdpAction;

/// Stack offsets of map keys.
const STATISTIC_KEY: i16 = -8;
const COUNTER_KEY: i16 = -16;
/// Holds the balancer's verdict while the packet is counted.
const VERDICT: u8 = 9;

impl Emitter<'_> {
    /// Counts the packet and returns. The first rule that needs an ending holds its code, and later rules jump there.
    pub(super) fn finish(&mut self, verdict: XdpAction, counter: Option<u32>) {
        let is_balanced = verdict == XdpAction::Pass && self.config.has(Feature::Balancer);
        let counter_key = if is_balanced { self.saved(0) } else { COUNTER_KEY };
        if let Some(index) = counter {
            self.code.store(4, STACK, counter_key, Constant(index));
        }
        let key = (verdict as u32, counter.is_some());
        if let Some(ending) = self.endings.get(&key) {
            return self.code.jump(*ending);
        }
        let (ending, done) = (self.code.label(), self.code.label());
        self.endings.insert(key, ending);
        self.code.bind(ending);
        self.defer_if_sampled();
        if is_balanced {
            self.balance(counter.is_some());
        }
        self.add(0, Constant(1));
        if counter.is_some() {
            self.code.load_map(1, self.symbols.counters);
            self.code.look_up(counter_key, done);
            self.add(offset_of!(Counter, packets), Constant(1));
            self.add(offset_of!(Counter, bytes), Register(LENGTH));
        }
        self.code.bind(done);
        self.code.exit(if is_balanced { Register(VERDICT) } else { Constant(verdict as u32) });
    }

    /// Leaves the address of the node's packet count in register 0, or defers if `sluice_abi::sampling_hash` chooses the packet.
    fn defer_if_sampled(&mut self) {
        let samples = self.config.has(Feature::Sampling);
        let statistic = if samples { Stat::SamplePool } else { Stat::Packets };
        let code = &mut self.code;
        code.store(4, STACK, STATISTIC_KEY, Constant(statistic as u32));
        code.load_map(1, self.symbols.statistics);
        code.look_up(STATISTIC_KEY, self.defer);
        if samples {
            code.load(8, 1, 0, 0);
            code.load_constant(2, SAMPLING_MULTIPLIER);
            code.compute(op::MUL, 2, Register(1));
            code.compute(op::MUL, 2, Register(1));
            code.load_map_value(3, self.symbols.sampling);
            code.load(8, 3, 3, offset_of!(Sampling, threshold) as i16);
            code.jump_if(Condition(2, Below, Register(3)), self.defer);
        }
    }

    /// Runs the balancer's compiled code in place, which spares a call. It overwrites every register.
    fn balance(&mut self, needs_length: bool) {
        let live = [0, CONTEXT, LENGTH].into_iter().take(if needs_length { 3 } else { 2 });
        let saved: Vec<(u8, i16)> = live.zip((1..).map(|number| self.saved(number))).collect();
        let code = &mut self.code;
        saved.iter().for_each(|&(register, place)| code.store(8, STACK, place, Register(register)));
        code.compute(op::MOV, 1, Register(CONTEXT));
        code.inline(&self.symbols.balancer);
        code.compute32(op::MOV, VERDICT, Register(0));
        saved.iter().for_each(|&(register, place)| code.load(8, register, STACK, place));
        code.jump_if(Condition(VERDICT, Equal, Constant(DEFER)), self.defer);
    }

    /// Returns the offset of a stack word below those that the balancer's code uses.
    fn saved(&self, number: i16) -> i16 {
        let used = self.symbols.balancer.iter().filter(|one| one.touches_frame()).map(|one| one.off);
        (used.fold(STATISTIC_KEY, i16::min) & !7) - 8 * (number + 1)
    }

    /// Adds to a word of the map value in register 0.
    fn add(&mut self, field: usize, amount: Operand) {
        self.code.load(8, 1, 0, field as i16);
        self.code.compute(op::ADD, 1, amount);
        self.code.store(8, 0, field as i16, Register(1));
    }
}
