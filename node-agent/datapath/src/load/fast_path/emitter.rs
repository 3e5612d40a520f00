//! Holds the state of the code generator, and copies compiled stages and steps into the code.

use std::collections::BTreeMap;
use std::rc::Rc;

use sluice_abi::fast_path::Stage;
use sluice_abi::shape::Shape;

use crate::load::assembler::Operand::Register;
use crate::load::assembler::{Assembler, Copied, Label};
use crate::load::instruction::{FRAME as STACK, Instruction, argument};
use crate::load::snippets::Host;

/// The generated rules keep the context and the address of the IP header in the registers that the compiler takes last.
pub const CONTEXT: u8 = 9;
pub const NETWORK: u8 = 8;
/// The steps of `ebpf/src/fast_path/steps.rs`.
const STEPS: [&str; 8] =
    ["count", "in_set", "limit", "called_limit", "unwanted", "connection", "established", "run_program"];
/// Sets whose result [`Stack::sets`] can hold.
pub const CACHED_SETS: usize = 4;

/// The words of the generated rules, as offsets from the frame pointer. They lie below the stack of the steps.
///
/// Small values lie at offsets that are no multiple of eight. The verifier does not track what is stored there, so it walks the
/// code behind a store once, and not once for each value.
pub struct Stack {
    /// [`CONTEXT`] and [`NETWORK`], while a step overwrites them.
    saved: [i16; 2],
    /// The address of the CPU's packet count.
    pub packets: i16,
    /// The cached result of the `dns` or `p0f` program.
    pub unmatched: i16,
    /// Four bytes for the deciding rule.
    pub decision: i16,
    /// Four bytes for the Challenge rule that has chosen the packet.
    pub chosen: i16,
    /// One byte for each cached set test.
    pub sets: i16,
}

pub struct Emitter<'a> {
    pub code: Assembler,
    pub stack: Stack,
    /// Defers a packet before any rule.
    pub defer: Label,
    /// Defers a packet whose handover is in the second argument.
    pub hand_over: Label,
    /// The capacity of the counter array.
    pub slots: u32,
    /// The number of the match program that the step `run_program` calls.
    pub match_program: u16,
    host: &'a Host<'a>,
    /// By the helper number of the jump to each stage.
    stages: BTreeMap<i32, Label>,
    specialised: BTreeMap<String, Rc<[Instruction]>>,
}

impl<'a> Emitter<'a> {
    pub fn new(host: &'a Host<'a>, slots: u32) -> Emitter<'a> {
        let word = |number: i16| -(host.frame_size(&STEPS).next_multiple_of(8) as i16) - 8 * number;
        let [first, second, packets, unmatched, decision, chosen, sets] = [1, 2, 3, 4, 5, 6, 7].map(word);
        let stack = Stack {
            saved: [first, second],
            packets,
            unmatched,
            decision: decision + 4,
            chosen: chosen + 4,
            sets: sets + 4,
        };
        let mut code = Assembler::default();
        let (defer, hand_over) = (code.label(), code.label());
        let (stages, specialised) = Default::default();
        Emitter { code, stack, defer, hand_over, slots, match_program: 0, host, stages, specialised }
    }

    pub fn label_of(&mut self, stage: Stage, shape: Shape) -> Label {
        self.label_of_jump(stage.jump(shape))
    }

    fn label_of_jump(&mut self, helper: i32) -> Label {
        *self.stages.entry(helper).or_insert_with(|| self.code.label())
    }

    /// Lets the jumps to a stage that has no code so far continue here.
    pub fn bind_missing(&mut self, stage: Stage) {
        for shape in Shape::all() {
            let label = self.label_of(stage, shape);
            self.code.bind(label);
        }
    }

    /// Copies a stage here, if any code jumps to it.
    pub fn stage(&mut self, stage: Stage, shape: Shape, name: &str) -> Option<()> {
        let label = self.label_of(stage, shape);
        self.code.bind(label);
        self.copy(&format!("{name}_{}", shape.number), None)
    }

    /// Copies a step, whose third and later arguments are in their registers. It leaves its result as a call does.
    pub fn step(&mut self, name: &str, shape: Shape) -> Option<()> {
        let (name, end) = (format!("{name}_{}", shape.number), self.code.label());
        let written = self.snippet(&name)?.iter().fold(0, |written, one| written | one.writes());
        let kept = [CONTEXT, NETWORK].into_iter().zip(self.stack.saved);
        let saved = Vec::from_iter(kept.filter(|(register, _)| written >> register & 1 == 1));
        self.pass_packet();
        saved.iter().for_each(|&(register, place)| self.code.store(8, STACK, place, Register(register)));
        self.copy(&name, Some(end))?;
        self.code.bind(end);
        saved.iter().for_each(|&(register, place)| self.code.load(8, register, STACK, place));
        Some(())
    }

    /// Sets the two arguments that all stages and steps take.
    pub fn pass_packet(&mut self) {
        self.code.copy(argument::FIRST, CONTEXT);
        self.code.copy(argument::SECOND, NETWORK);
    }

    /// With `end`, the snippet returns to that label. Otherwise its result is the verdict.
    pub fn copy(&mut self, name: &str, end: Option<Label>) -> Option<()> {
        if self.code.is_unreachable() {
            return Some(());
        }
        let snippet = self.snippet(name)?;
        let translate = |&one: &Instruction| {
            Some(match (one.jump_to_stage(), end) {
                (Some(helper), _) => Copied::Jump(self.label_of_jump(helper)),
                (_, Some(end)) if one.is_exit() => Copied::Jump(end),
                _ if Host::is_call(one) => Copied::Call(self.host.callee(one, self.match_program)?),
                _ => Copied::Plain(one),
            })
        };
        let copied = snippet.iter().map(translate).collect::<Option<Vec<_>>>()?;
        self.code.inline(copied);
        Some(())
    }

    fn snippet(&mut self, name: &str) -> Option<Rc<[Instruction]>> {
        if !self.specialised.contains_key(name) {
            self.specialised.insert(name.to_owned(), self.host.specialised(name)?.into());
        }
        self.specialised.get(name).cloned()
    }
}
