//! Emits the function that runs an entry's checks. Its signature is that of `checks_hold` in `ebpf/src/classify/checks.rs`.

use std::collections::BTreeMap;

use sluice_abi::{kind, packet_field as field};
use sluice_plan::{Check, EntryChecks, Hook, MatchPrograms, ProgramKind};

use super::test_result;
use super::translate::data_offset;
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::instruction::argument::{FIFTH, FIRST, RESULT, SECOND, THIRD};
use crate::load::instruction::op;

const CONTEXT: u8 = 6;
const PACKET: u8 = 7;
const ENTRY: u8 = THIRD;
/// The offset of `rx_queue_index` in `struct xdp_md`.
const RX_QUEUE: i16 = 16;

/// The two translations of a program.
#[derive(Clone, Copy)]
pub struct Functions {
    pub direct: Label,
    pub by_helper: Label,
}

pub struct Dispatcher<'a> {
    pub programs: &'a MatchPrograms,
    pub functions: &'a BTreeMap<u16, Functions>,
    pub hook: Hook,
}

impl Dispatcher<'_> {
    /// Emits a function that returns 1 if its entry is one of `entries` and all checks of that entry hold, and otherwise 0.
    pub fn emit(&self, code: &mut Assembler, entries: &[&EntryChecks]) {
        let fail = code.label();
        code.copy(CONTEXT, FIRST);
        code.copy(PACKET, SECOND);
        code.jump_if_zero(PACKET, fail);
        self.search(code, entries, fail);
        code.bind(fail);
        code.exit(Constant(0));
    }

    /// Emits a binary search for the entry's number.
    fn search(&self, code: &mut Assembler, entries: &[&EntryChecks], fail: Label) {
        match entries {
            [] => code.jump(fail),
            [only] => {
                code.jump_if(Condition(ENTRY, NotEqual, Constant(only.entry.into())), fail);
                for check in &only.checks {
                    self.check(code, *check, fail);
                }
                code.exit(Constant(1));
            }
            _ => {
                let (lower, upper) = entries.split_at(entries.len() / 2);
                let in_upper = code.label();
                code.jump_if(Condition(ENTRY, AtLeast, Constant(upper[0].entry.into())), in_upper);
                self.search(code, lower, fail);
                code.bind(in_upper);
                self.search(code, upper, fail);
            }
        }
    }

    fn check(&self, code: &mut Assembler, check: Check, fail: Label) {
        let program_kind = self.programs.programs[usize::from(check.program)].kind;
        let is_layer4 = program_kind.is_layer4();
        let skip = code.label();
        if is_layer4 {
            // A later fragment has no transport header, so it skips the check.
            code.load(4, RESULT, PACKET, field::FRAGMENT as i16);
            code.jump_if(Condition(RESULT, AtLeast, Constant(kind::LATER)), skip);
        }
        let cache = is_layer4.then_some((PACKET, field::UNMATCHED as i16));
        let result = test_result::begin(code, cache);
        self.call(code, program_kind, self.functions[&check.program]);
        result.test(code, check.bits, fail);
        code.bind(skip);
    }

    /// Calls the direct translation if the frame's first buffer holds the whole frame, and otherwise the one that uses helpers.
    fn call(&self, code: &mut Assembler, program_kind: ProgramKind, functions: Functions) {
        let is_split = code.label();
        let done = code.label();
        // `RESULT` gets the length of the first buffer, `data_end - data`.
        code.load(4, FIRST, CONTEXT, data_offset(self.hook));
        code.load(4, RESULT, CONTEXT, data_offset(self.hook) + 4);
        code.compute(op::SUB, RESULT, Register(FIRST));
        code.copy(FIRST, CONTEXT);
        for (register, input) in (SECOND..).zip([field::NETWORK, field::TRANSPORT, field::END, field::LENGTH])
        {
            code.load(4, register, PACKET, input as i16);
        }
        if program_kind == ProgramKind::Queues {
            code.load(4, SECOND, CONTEXT, RX_QUEUE);
        }
        code.jump_if(Condition(RESULT, Below, Register(FIFTH)), is_split);
        code.call(functions.direct);
        code.jump(done);
        code.bind(is_split);
        code.call(functions.by_helper);
        code.bind(done);
    }
}
