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
const STEPS: [&str; 10] = [
    "count",
    "show_audited",
    "in_set",
    "limit",
    "called_limit",
    "unwanted",
    "connection",
    "established",
    "answerable",
    "run_program",
];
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
        let steps_frame = host.frame_size(&STEPS).next_multiple_of(8) as i16;
        let word = |number: i16| -steps_frame - 8 * number;
        let stack = Stack {
            saved: [word(1), word(2)],
            packets: word(3),
            unmatched: word(4),
            decision: word(5) + 4,
            chosen: word(6) + 4,
            sets: word(7) + 4,
        };
        let mut code = Assembler::default();
        let defer = code.label();
        let hand_over = code.label();
        Emitter {
            code,
            stack,
            defer,
            hand_over,
            slots,
            match_program: 0,
            host,
            stages: BTreeMap::new(),
            specialised: BTreeMap::new(),
        }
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
        let name = format!("{name}_{}", shape.number);
        let end = self.code.label();
        let written_registers =
            self.snippet(&name)?.iter().fold(0, |written, instruction| written | instruction.writes());
        let kept = [CONTEXT, NETWORK].into_iter().zip(self.stack.saved);
        let saved = Vec::from_iter(kept.filter(|(register, _)| written_registers >> register & 1 == 1));

        self.pass_packet();
        for &(register, offset) in &saved {
            self.code.store(8, STACK, offset, Register(register));
        }
        self.copy(&name, Some(end))?;
        self.code.bind(end);
        for &(register, offset) in &saved {
            self.code.load(8, register, STACK, offset);
        }
        Some(())
    }

    /// Sets the two arguments that all stages and steps take.
    pub fn pass_packet(&mut self) {
        self.code.copy(argument::FIRST, CONTEXT);
        self.code.copy(argument::SECOND, NETWORK);
    }

    /// Copies a compiled snippet here, unless this position is unreachable.
    ///
    /// With `end`, the snippet returns to that label. Otherwise its result is the verdict.
    pub fn copy(&mut self, name: &str, end: Option<Label>) -> Option<()> {
        if self.code.is_unreachable() {
            return Some(());
        }
        let snippet = self.snippet(name)?;
        let copied = snippet
            .iter()
            .map(|instruction| self.translate(*instruction, end))
            .collect::<Option<Vec<_>>>()?;
        self.code.inline(copied);
        Some(())
    }

    /// Resolves a snippet's jump, exit or call. Returns `None` if the program lacks the called function.
    fn translate(&mut self, instruction: Instruction, end: Option<Label>) -> Option<Copied> {
        if let Some(helper) = instruction.jump_to_stage() {
            return Some(Copied::Jump(self.label_of_jump(helper)));
        }
        if let Some(end) = end
            && instruction.is_exit()
        {
            return Some(Copied::Jump(end));
        }
        if Host::is_call(instruction) {
            return self.host.callee(instruction, self.match_program).map(Copied::Call);
        }
        Some(Copied::Plain(instruction))
    }

    fn snippet(&mut self, name: &str) -> Option<Rc<[Instruction]>> {
        if !self.specialised.contains_key(name) {
            self.specialised.insert(name.to_owned(), self.host.specialised(name)?.into());
        }
        self.specialised.get(name).cloned()
    }
}
