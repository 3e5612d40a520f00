//! Emits the rules of one shape: their comparisons, the compiled steps that they need, and the jumps to the next stage.

use sluice_abi::fast_path::{Decision, Stage};
use sluice_abi::shape::{Field, Shape};
use sluice_abi::{Counted, defence_result, limit_request, set_place};
use sluice_plan::Check;

use super::compare;
use super::emitter::{CACHED_SETS, CONTEXT, Emitter, NETWORK};
use super::rule::{Action, Charge, Established, Exemption, Rule, Test};
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Condition, Label, Relation::*};
use crate::load::instruction::FRAME as STACK;
use crate::load::instruction::argument::{FIFTH, FIRST, FOURTH, RESULT, SECOND, THIRD};
use crate::load::match_programs::test_result;

/// The cached results of a set test. Neither is zero, because the verifier tracks stored zeros.
const MEMBER: u32 = 1;
const NO_MEMBER: u32 = 2;
/// This many rate limits of a TCP or UDP shape get a copy of the compiled function. The others call it, which keeps the code small.
const INLINED_LIMITS: usize = 2;

/// Emits the stage `Rules`, which falls through into the stage `Passed`. Returns `None` if the program lacks a function that a rule needs.
pub fn emit(emitter: &mut Emitter, shape: Shape, rules: &[Rule]) -> Option<()> {
    let pass = emitter.code.label();
    let drop = emitter.code.label();
    let drop_unless_established = emitter.code.label();
    let reject = emitter.code.label();
    let reject_unless_established = emitter.code.label();
    let starts = rules.iter().map(|rule| (rule.entry, emitter.code.label())).collect();
    let mut writer = RuleWriter {
        emitter,
        shape,
        starts,
        pass,
        drop,
        drop_unless_established,
        reject,
        reject_unless_established,
        cached_sets: Vec::new(),
        caches_programs: false,
        limits_to_inline: if shape.is_ordinary() { INLINED_LIMITS } else { 0 },
        may_be_chosen: false,
    };
    writer.prepare(rules)?;
    for (position, rule) in rules.iter().enumerate() {
        let (_, start) = writer.starts[position];
        writer.emitter.code.bind(start);
        writer.rule(rule)?;
    }
    writer.finish_rejections(rules)?;
    writer.emitter.code.bind(drop_unless_established);
    if let Some(rule) = rules.iter().find(|rule| rule.established != Established::Ignored) {
        writer.exempt(rule)?;
    }
    writer.leave(drop, Stage::Drop);
    writer.leave(pass, Stage::Passed);
    Some(())
}

struct RuleWriter<'a, 'b> {
    emitter: &'a mut Emitter<'b>,
    shape: Shape,
    /// The entry and the first instruction of each rule.
    starts: Vec<(u16, Label)>,
    /// The code stores its decision on the stack before it jumps to one of these five labels.
    pass: Label,
    drop: Label,
    drop_unless_established: Label,
    reject: Label,
    reject_unless_established: Label,
    /// The set tests whose results are on the stack.
    cached_sets: Vec<&'a Test>,
    caches_programs: bool,
    limits_to_inline: usize,
    /// An earlier rule has the action Challenge.
    may_be_chosen: bool,
}

impl<'a> RuleWriter<'a, '_> {
    /// Keeps the stage's arguments, and stores the values that several rules need.
    fn prepare(&mut self, rules: &'a [Rule]) -> Option<()> {
        let tests = || rules.iter().flat_map(|rule| &rule.tests);
        let Emitter { code, stack, .. } = &mut *self.emitter;
        code.copy(CONTEXT, FIRST);
        code.copy(NETWORK, SECOND);
        code.store(8, STACK, stack.packets, Register(THIRD));
        if rules.iter().any(|rule| rule.action == Action::Challenge) {
            code.store(4, STACK, stack.chosen, Constant(Decision::NONE.0));
        }
        self.caches_programs =
            tests().filter(|test| matches!(test, Test::Program { is_layer4: true, .. })).count() > 1;
        if self.caches_programs {
            code.store(8, STACK, stack.unmatched, Constant(0));
        }
        for test in tests().filter(|test| matches!(test, Test::Sets(..))) {
            let is_repeated = tests().filter(|other| *other == test).count() > 1;
            if is_repeated && !self.cached_sets.contains(&test) && self.cached_sets.len() < CACHED_SETS {
                self.cache_set_test(test)?;
            }
        }
        Some(())
    }

    /// Runs the test, and stores its result on the stack.
    fn cache_set_test(&mut self, test: &'a Test) -> Option<()> {
        let offset = self.emitter.stack.sets + self.cached_sets.len() as i16;
        let done = self.emitter.code.label();
        self.emitter.code.store(1, STACK, offset, Constant(NO_MEMBER));
        self.test(test, done)?;
        self.emitter.code.store(1, STACK, offset, Constant(MEMBER));
        self.emitter.code.bind(done);
        self.cached_sets.push(test);
        Some(())
    }

    /// Emits the code at `label`, which sets the arguments of the stage and jumps there.
    fn leave(&mut self, label: Label, stage: Stage) {
        let target = self.emitter.label_of(stage, self.shape);
        self.emitter.code.bind(label);
        self.emitter.pass_packet();
        let Emitter { code, stack, .. } = &mut *self.emitter;
        code.load(8, THIRD, STACK, stack.packets);
        code.load(4, FOURTH, STACK, stack.decision);
        if self.may_be_chosen {
            code.load(4, FIFTH, STACK, stack.chosen);
        } else {
            code.set(FIFTH, Decision::NONE.0);
        }
        code.jump(target);
    }

    /// Emits the code that all rules with the action Reject share. It ends with a jump.
    fn finish_rejections(&mut self, rules: &[Rule]) -> Option<()> {
        let mut rejecting = rules.iter().filter(|rule| rule.action == Action::Reject).peekable();
        if rejecting.peek().is_none() {
            return Some(());
        }
        self.emitter.code.bind(self.reject_unless_established);
        if let Some(rule) = rejecting.find(|rule| rule.established != Established::Ignored) {
            self.exempt(rule)?;
        }
        self.emitter.code.bind(self.reject);
        self.emitter.step("answerable", self.shape)?;
        let Emitter { code, stack, hand_over, .. } = &mut *self.emitter;
        // The entry is the upper half of the stored decision.
        code.load(2, SECOND, STACK, stack.decision + 2);
        code.jump_if(Condition(RESULT, Equal, Constant(defence_result::UNDECIDED)), *hand_over);
        code.jump(self.drop);
        Some(())
    }

    fn rule(&mut self, rule: &Rule) -> Option<()> {
        if rule.action == Action::Defer
            && rule.entry == 0
            && let [Test::Ranges(field, ranges)] = &rule.tests[..]
        {
            // Jumping straight to the shared code for deferring lets all other packets fall through.
            compare::jump_if_any(&mut self.emitter.code, *field, ranges, self.emitter.defer);
            return Some(());
        }
        let next = self.emitter.code.label();
        for test in &rule.tests {
            self.test(test, next)?;
        }
        if self.may_be_chosen && !rule.is_final() {
            self.defer_chosen();
        }
        if rule.established == Established::Required {
            self.step("established", self.shape, rule, next)?;
        } else if !rule.is_final() {
            self.exempt(rule)?;
        }
        if let Some(request) = rule.connection {
            self.emitter.code.set(THIRD, request);
            self.step("connection", self.shape, rule, next)?;
        }
        match rule.exemption {
            Some(Exemption::WithinRate(charge)) => self.charge(charge, rule, next)?,
            Some(Exemption::WantedFlow(request)) => {
                let counter = self.counter(Counted::Continue, rule);
                self.emitter.code.set(THIRD, request);
                self.emitter.code.set(FOURTH, counter);
                self.step("unwanted", self.shape, rule, next)?;
            }
            None => {}
        }
        self.act(rule)?;
        self.emitter.code.bind(next);
        Some(())
    }

    fn test(&mut self, test: &Test, fail: Label) -> Option<()> {
        let Emitter { code, stack, .. } = &mut *self.emitter;
        if let Some(position) = self.cached_sets.iter().position(|cached| *cached == test) {
            code.load(1, RESULT, STACK, stack.sets + position as i16);
            code.jump_if(Condition(RESULT, NotEqual, Constant(MEMBER)), fail);
            return Some(());
        }
        match test {
            Test::Ranges(field, ranges) => compare::ranges(code, *field, ranges, fail),
            Test::Bytes(pattern) => compare::pattern(code, self.shape, pattern, fail),
            Test::Sets(field, places) => self.test_sets(*field, places, fail)?,
            Test::Program { check, is_layer4 } => self.run_program(*check, *is_layer4, fail)?,
        }
        Some(())
    }

    fn test_sets(&mut self, field: Field, places: &[u32], fail: Label) -> Option<()> {
        let is_member = self.emitter.code.label();
        for (number, place) in (1..).zip(places) {
            compare::load_address(&mut self.emitter.code, [THIRD, FOURTH], field);
            self.emitter.code.set(FIFTH, set_place(*place, self.shape.is_v6));
            self.emitter.step("in_set", self.shape.family())?;
            if number == places.len() {
                self.emitter.code.jump_if(Condition(RESULT, Equal, Constant(0)), fail);
            } else {
                self.emitter.code.jump_if(Condition(RESULT, NotEqual, Constant(0)), is_member);
            }
        }
        self.emitter.code.bind(is_member);
        Some(())
    }

    fn run_program(&mut self, check: Check, is_layer4: bool, fail: Label) -> Option<()> {
        let shape = self.shape;
        let cache = if self.caches_programs && is_layer4 {
            Some((STACK, self.emitter.stack.unmatched))
        } else {
            None
        };
        let result = test_result::begin(&mut self.emitter.code, cache);
        // The parser gives later IPv6 fragments no transport offset.
        let transport_offset = if shape.is_v6 && shape.is_later() { 0 } else { shape.transport() as u32 };
        self.emitter.code.set(THIRD, transport_offset);
        self.emitter.match_program = check.program;
        self.emitter.step("run_program", shape.family())?;
        result.test(&mut self.emitter.code, check.bits, fail);
        Some(())
    }

    fn charge(
        &mut self,
        Charge { setting, key, bans }: Charge,
        rule: &Rule,
        within_rate: Label,
    ) -> Option<()> {
        let mut request = u32::from(setting);
        if bans {
            request |= limit_request::BANS;
        }
        let counter = self.counter(Counted::Continue, rule);
        compare::load_address(&mut self.emitter.code, [THIRD, FOURTH], key);
        self.emitter.code.load_constant(FIFTH, u64::from(counter) << 32 | u64::from(request));
        let name = if self.limits_to_inline > 0 { "limit" } else { "called_limit" };
        self.limits_to_inline = self.limits_to_inline.saturating_sub(1);
        self.step(name, self.shape.family(), rule, within_rate)
    }

    /// Runs a step of the rule. Falls through if the rule's action applies.
    fn step(&mut self, name: &str, shape: Shape, rule: &Rule, next: Label) -> Option<()> {
        self.emitter.step(name, shape)?;
        let Emitter { code, hand_over, .. } = &mut *self.emitter;
        code.jump_if(Condition(RESULT, Equal, Constant(defence_result::KNOWN)), next);
        code.set(SECOND, rule.entry.into());
        code.jump_if(Condition(RESULT, Equal, Constant(defence_result::UNDECIDED)), *hand_over);
        Some(())
    }

    /// Passes an established packet if the rule exempts it.
    fn exempt(&mut self, rule: &Rule) -> Option<()> {
        let Established::Exempt(decision) = rule.established else { return Some(()) };
        let not_established = self.emitter.code.label();
        self.emitter.step("established", self.shape)?;
        self.emitter.code.jump_if(Condition(RESULT, Equal, Constant(0)), not_established);
        self.decide(decision, self.pass);
        self.emitter.code.bind(not_established);
        Some(())
    }

    /// Leaves a packet that a Challenge rule has chosen to the pipeline, at that rule.
    fn defer_chosen(&mut self) {
        let Emitter { code, stack, hand_over, .. } = &mut *self.emitter;
        // The entry is the upper half of the stored decision.
        code.load(2, SECOND, STACK, stack.chosen + 2);
        code.jump_if(Condition(SECOND, NotEqual, Constant(Decision::NONE.entry())), *hand_over);
    }

    fn act(&mut self, rule: &Rule) -> Option<()> {
        let decision = Decision::new(rule.entry.into(), rule.slot);
        match rule.action {
            Action::Pass => self.decide(decision, self.pass),
            Action::End => self.decide(Decision::NONE, self.pass),
            Action::Drop if rule.is_final() && rule.established != Established::Ignored => {
                self.decide(decision, self.drop_unless_established);
            }
            Action::Drop => self.decide(decision, self.drop),
            Action::Reject if rule.established != Established::Ignored => {
                self.decide(decision, self.reject_unless_established);
            }
            Action::Reject => self.decide(decision, self.reject),
            Action::Count(counted) => self.count(counted, rule)?,
            Action::Skip(counted, entry) => {
                self.count(counted, rule)?;
                let (_, start) = self.starts.iter().find(|(first, _)| *first >= entry)?;
                self.emitter.code.jump(*start);
            }
            Action::Challenge => {
                self.emitter.code.store(4, STACK, self.emitter.stack.chosen, Constant(decision.0));
                self.may_be_chosen = true;
            }
            Action::Defer => {
                self.emitter.code.set(SECOND, rule.entry.into());
                self.emitter.code.jump(self.emitter.hand_over);
            }
        }
        Some(())
    }

    fn decide(&mut self, decision: Decision, target: Label) {
        self.emitter.code.store(4, STACK, self.emitter.stack.decision, Constant(decision.0));
        self.emitter.code.jump(target);
    }

    fn count(&mut self, counted: Counted, rule: &Rule) -> Option<()> {
        let counter = self.counter(counted, rule);
        self.emitter.code.set(THIRD, counter);
        self.emitter.step("count", Shape::numbered(0))?;
        if rule.would_drop {
            self.emitter.code.set(THIRD, rule.slot);
            self.emitter.step("show_audited", Shape::numbered(0))?;
        }
        Some(())
    }

    /// Returns the index of the rule's counter in the counter array.
    fn counter(&self, counted: Counted, rule: &Rule) -> u32 {
        counted as u32 * self.emitter.slots + rule.slot
    }
}
