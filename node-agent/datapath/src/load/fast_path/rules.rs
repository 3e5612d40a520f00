//! Emits the rules of one shape: their tests, their exemptions and their actions.

use sluice_abi::{Counted, defence_result, flow_request, handover, limit_request};
use sluice_plan::Check;

use super::emitter::Emitter;
use super::registers::{CACHED_SETS, CONTEXT, FRAME, LENGTH, SPARE};
use super::rule::{Action, Charge, Exemption, Rule, Test};
use super::shape::{NETWORK, Shape, Transport};
use super::{challenge, compare, sets};
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Condition, Label, Relation::*};
use crate::load::entry::HANDOVER;
use crate::load::instruction::{FRAME as STACK, op};
use crate::load::match_programs::test_result;

/// The cached results of a set test. Neither is zero, because the verifier tracks stored zeros.
const MEMBER: u32 = 1;
const NO_MEMBER: u32 = 2;
/// This many rate limits of a TCP or UDP shape get a copy of the compiled function. The others call it, which keeps the code small.
const INLINED_LIMITS: usize = 2;

/// Packets that the rules pass fall through. Returns `None` if a rule needs a function that the program lacks.
pub fn emit(emitter: &mut Emitter, shape: Shape, rules: &[Rule]) -> Option<()> {
    let pass = emitter.code.label();
    let starts = rules.iter().map(|rule| (rule.entry, emitter.code.label())).collect();
    let limits_to_inline = if shape.is_ordinary() { INLINED_LIMITS } else { 0 };
    let mut writer = RuleWriter {
        emitter,
        shape,
        starts,
        pass,
        cached_sets: Vec::new(),
        caches_programs: false,
        limits_to_inline,
        may_be_chosen: false,
    };
    writer.prepare(rules)?;
    for (position, rule) in rules.iter().enumerate() {
        writer.emitter.code.bind(writer.starts[position].1);
        writer.rule(rule)?;
    }
    writer.emitter.code.bind(pass);
    if writer.may_be_chosen {
        challenge::emit(emitter, shape);
    }
    Some(())
}

struct RuleWriter<'a, 'b> {
    emitter: &'a mut Emitter<'b>,
    shape: Shape,
    /// The entry and the first instruction of each rule.
    starts: Vec<(u16, Label)>,
    pass: Label,
    /// The set tests whose results are on the stack.
    cached_sets: Vec<&'a Test>,
    caches_programs: bool,
    limits_to_inline: usize,
    /// An earlier rule has the action Challenge.
    may_be_chosen: bool,
}

impl<'a> RuleWriter<'a, '_> {
    /// Stores the values that several rules need.
    fn prepare(&mut self, rules: &'a [Rule]) -> Option<()> {
        let tests = || rules.iter().flat_map(|rule| &rule.tests);
        let Emitter { code, stack, .. } = &mut *self.emitter;
        if tests().any(|test| matches!(test, Test::Program { .. })) {
            code.store(1, STACK, stack.tag, Register(SPARE));
        }
        if rules.iter().any(|rule| rule.action == Action::Challenge) {
            challenge::prepare(code, stack);
        }
        self.caches_programs =
            tests().filter(|test| matches!(test, Test::Program { is_layer4: true, .. })).count() > 1;
        if self.caches_programs {
            code.store(8, STACK, stack.unmatched, Constant(0));
        }
        for test in tests().filter(|test| matches!(test, Test::Sets(..))) {
            let is_repeated = tests().filter(|other| *other == test).count() > 1;
            if is_repeated && !self.cached_sets.contains(&test) && self.cached_sets.len() < CACHED_SETS {
                let (place, done) =
                    (self.emitter.stack.sets + self.cached_sets.len() as i16, self.emitter.code.label());
                self.emitter.code.store(1, STACK, place, Constant(NO_MEMBER));
                self.test(test, done)?;
                self.emitter.code.store(1, STACK, place, Constant(MEMBER));
                self.emitter.code.bind(done);
                self.cached_sets.push(test);
            }
        }
        Some(())
    }

    fn rule(&mut self, rule: &Rule) -> Option<()> {
        if let (Action::Defer, 0, [Test::Ranges(field, ranges)]) = (rule.action, rule.entry, &rule.tests[..])
        {
            // The usual packet then takes no jump.
            compare::jump_if_any(&mut self.emitter.code, *field, ranges, self.emitter.exits.defer);
            return Some(());
        }
        let next = self.emitter.code.label();
        rule.tests.iter().try_for_each(|test| self.test(test, next))?;
        let is_final = !rule.has_state() && matches!(rule.action, Action::Pass | Action::Drop | Action::End);
        if self.may_be_chosen && !is_final {
            challenge::defer_chosen(self.emitter);
        }
        if let Some(request) = rule.connection {
            self.test_connection(request, rule.entry, next);
        }
        match rule.exemption {
            Some(Exemption::WithinRate(charge)) => self.charge(charge, rule.slot, next)?,
            Some(Exemption::WantedFlow(request)) => self.spare(request, rule.slot, next)?,
            None => {}
        }
        match rule.exemption {
            Some(Exemption::WithinRate(Charge { bans: true, .. })) => self.defer_at(rule.entry),
            _ => self.act(rule)?,
        }
        self.emitter.code.bind(next);
        Some(())
    }

    fn test(&mut self, test: &Test, fail: Label) -> Option<()> {
        let Emitter { code, stack, .. } = &mut *self.emitter;
        if let Some(position) = self.cached_sets.iter().position(|cached| *cached == test) {
            code.load(1, 1, STACK, stack.sets + position as i16);
            code.jump_if(Condition(1, NotEqual, Constant(MEMBER)), fail);
            return Some(());
        }
        match test {
            Test::Ranges(field, ranges) => compare::ranges(code, *field, ranges, fail),
            Test::Bytes(pattern) => compare::pattern(code, self.shape, pattern, fail),
            Test::Sets(field, places) => sets::test(self.emitter, *field, places, fail)?,
            Test::Program { check, is_layer4 } => self.run_program(*check, *is_layer4, fail)?,
        }
        Some(())
    }

    fn run_program(&mut self, check: Check, is_layer4: bool, fail: Label) -> Option<()> {
        let Emitter { code, stack, symbols, .. } = &mut *self.emitter;
        let (function, shape) = (symbols.program(check.program)?, self.shape);
        let cache = (self.caches_programs && is_layer4).then_some((STACK, stack.unmatched));
        test_result(code, check.bits, cache, fail, |code| {
            // The program's offsets count from the start of the frame, so they include the tag.
            let (length, counted_from) = shape.length();
            code.load(1, 0, STACK, stack.tag);
            code.compute(op::MOV, 1, Register(CONTEXT));
            code.address(2, 0, NETWORK.into());
            if shape.is_v6 && shape.is_later() {
                // The parser gives these packets no transport offset.
                code.compute(op::MOV, 3, Constant(0));
            } else {
                code.address(3, 0, shape.transport().into());
            }
            code.load_big_endian(length.bytes, 4, FRAME, length.offset);
            code.compute(op::ADD, 4, Constant(counted_from as u32));
            code.compute(op::ADD, 4, Register(0));
            code.compute(op::MOV, 5, Register(LENGTH));
            code.call_function(function);
        });
        Some(())
    }

    /// Falls through for a packet above the rate. A test run is within every rate.
    fn charge(&mut self, Charge { setting, key, bans }: Charge, slot: u32, within: Label) -> Option<()> {
        self.emitter.jump_if_test_run(within);
        let (above, code) = (self.emitter.code.label(), &mut self.emitter.code);
        let request = u32::from(setting) | if bans { limit_request::BANS } else { 0 };
        if self.shape.is_v6 {
            code.compute32(op::MOV, 1, Constant(request));
            compare::load_address(code, 2, key);
        } else {
            code.compute32(op::MOV, 1, Constant(request | limit_request::IPV4));
            compare::load_address(code, 3, key);
            code.compute(op::MOV, 2, Constant(0));
        }
        code.compute(op::MOV, 4, Register(LENGTH));
        let symbols = self.emitter.symbols;
        if self.limits_to_inline > 0 {
            self.limits_to_inline -= 1;
            self.emitter.inline(&symbols.limit, &[CONTEXT, FRAME, LENGTH]);
        } else {
            self.emitter.code.call_function(symbols.is_over_limit?);
        }
        self.emitter.code.jump_if(Condition(0, NotEqual, Constant(0)), above);
        self.count(Counted::Continue, slot);
        self.emitter.code.jump(within);
        self.emitter.code.bind(above);
        Some(())
    }

    /// Falls through for a packet of a flow that the node does not want, and for a test run.
    fn spare(&mut self, request: u32, slot: u32, wanted: Label) -> Option<()> {
        let unwanted = self.emitter.code.label();
        self.emitter.jump_if_test_run(unwanted);
        self.load_flow(request);
        let Emitter { code, symbols, .. } = &mut *self.emitter;
        code.call_function(symbols.is_wanted_flow?);
        code.jump_if(Condition(0, Equal, Constant(0)), unwanted);
        self.count(Counted::Continue, slot);
        self.emitter.code.jump(wanted);
        self.emitter.code.bind(unwanted);
        Some(())
    }

    /// Falls through for a packet of an unknown flow, and for a test run. Defers one that may be admitted.
    fn test_connection(&mut self, request: u32, entry: u16, known: Label) {
        let (unknown, symbols) = (self.emitter.code.label(), self.emitter.symbols);
        self.emitter.jump_if_test_run(unknown);
        self.fold_destination();
        self.load_flow(request);
        self.emitter.inline(&symbols.connection, &[CONTEXT, FRAME, LENGTH]);
        let code = &mut self.emitter.code;
        code.jump_if(Condition(0, Equal, Constant(defence_result::UNKNOWN)), unknown);
        code.jump_if(Condition(0, Equal, Constant(defence_result::KNOWN)), known);
        self.defer_at(entry);
        self.emitter.code.bind(unknown);
    }

    /// Leaves the result of `fold` (`ebpf/src/retry/service.rs`) in register 5.
    fn fold_destination(&mut self) {
        let (code, shape) = (&mut self.emitter.code, self.shape);
        compare::load_address(code, if shape.is_v6 { 4 } else { 5 }, shape.destination());
        if shape.is_v6 {
            code.compute(op::MUL, 4, Constant(3));
            code.compute(op::XOR, 5, Register(4));
        }
    }

    /// Loads the arguments of `is_wanted_flow`.
    fn load_flow(&mut self, request: u32) {
        let (code, shape) = (&mut self.emitter.code, self.shape);
        let request = request | if shape.is_later() { flow_request::LATER_FRAGMENT } else { 0 };
        if let Some(protocol) = shape.only_protocol() {
            code.compute32(op::MOV, 4, Constant(request | u32::from(protocol)));
        } else {
            code.load(1, 4, FRAME, shape.protocol().offset);
            code.compute32(op::OR, 4, Constant(request));
        }
        if shape.transport == Transport::Tcp {
            code.load(1, 1, FRAME, shape.transport() + 13);
            code.compute32(op::LSH, 1, Constant(flow_request::TCP_FLAGS_SHIFT));
            code.compute32(op::OR, 4, Register(1));
        }
        if shape.has_ports() {
            code.load_big_endian(4, 1, FRAME, shape.transport());
        } else {
            code.compute32(op::MOV, 1, Constant(0));
        }
        code.compute(op::MOV, 2, Constant(0));
        compare::load_address(code, if shape.is_v6 { 2 } else { 3 }, shape.source());
    }

    fn defer_at(&mut self, entry: u16) {
        self.emitter.code.compute32(op::MOV, HANDOVER, Constant(entry.into()));
        self.emitter.code.jump(self.emitter.exits.hand_over);
    }

    fn act(&mut self, rule: &Rule) -> Option<()> {
        let exits = self.emitter.exits;
        match rule.action {
            Action::Pass => {
                self.decide(rule.entry, self.emitter.counter_index(Counted::Pass, rule.slot));
                self.emitter.code.jump(self.pass);
            }
            Action::End => self.decide(rule.entry, handover::NO_RULE),
            Action::Drop => {
                let index = self.emitter.counter_index(Counted::Drop, rule.slot);
                self.emitter.code.store(4, STACK, self.emitter.stack.counter, Constant(index));
                self.emitter.code.jump(exits.drop);
            }
            Action::Count(counted) => self.count_live(counted, rule.slot),
            Action::Skip(counted, entry) => {
                self.count_live(counted, rule.slot);
                let (_, start) = self.starts.iter().find(|(first, _)| *first >= entry)?;
                self.emitter.code.jump(*start);
            }
            Action::Challenge => {
                challenge::choose(self.emitter, rule);
                self.may_be_chosen = true;
            }
            Action::Defer => self.defer_at(rule.entry),
        }
        Some(())
    }

    /// Notes the entry that passes the packet. It is counted last, because a later stage may still defer.
    fn decide(&mut self, entry: u16, counter: u32) {
        let Emitter { code, stack, stages, .. } = &mut *self.emitter;
        code.store(4, STACK, stack.counter, Constant(counter));
        if (stages.balances || stages.defers_handshakes()) && stages.resumes {
            code.store(2, STACK, stack.entry, Constant(entry.into()));
        }
    }

    fn count_live(&mut self, counted: Counted, slot: u32) {
        let done = self.emitter.code.label();
        self.emitter.jump_if_test_run(done);
        self.count(counted, slot);
        self.emitter.code.bind(done);
    }

    fn count(&mut self, counted: Counted, slot: u32) {
        let (index, key) = (self.emitter.counter_index(counted, slot), self.emitter.stack.key);
        self.emitter.code.store(4, STACK, key, Constant(index));
        self.emitter.count(key);
    }
}
