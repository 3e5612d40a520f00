//! Emits the function that runs an entry's checks. Its signature is that of `checks_hold` in `ebpf/src/classify/checks.rs`.

use std::collections::BTreeMap;

use sluice_abi::{kind, packet_field as field};
use sluice_plan::{Check, EntryChecks, Hook, MatchPrograms, ProgramKind};

use super::translate::data_offset;
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::instruction::op;

const CONTEXT: u8 = 6;
const PACKET: u8 = 7;
const ENTRY: u8 = 3;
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
    /// The function returns 0 for any other entry.
    pub fn emit(&self, code: &mut Assembler, entries: &[&EntryChecks]) {
        let fail = code.label();
        code.compute(op::MOV, CONTEXT, Register(1));
        code.compute(op::MOV, PACKET, Register(2));
        code.jump_if_zero(PACKET, true, fail);
        self.search(code, entries, fail);
        code.bind(fail);
        code.exit(Constant(0));
    }

    fn search(&self, code: &mut Assembler, entries: &[&EntryChecks], fail: Label) {
        match entries {
            [] => code.jump(fail),
            [only] => {
                code.jump_if(Condition(ENTRY, NotEqual, Constant(only.entry.into())), fail);
                only.checks.iter().for_each(|check| self.check(code, *check, fail));
                code.exit(Constant(1));
            }
            _ => {
                let ((lower, upper), in_upper) = (entries.split_at(entries.len() / 2), code.label());
                code.jump_if(Condition(ENTRY, AtLeast, Constant(upper[0].entry.into())), in_upper);
                self.search(code, lower, fail);
                code.bind(in_upper);
                self.search(code, upper, fail);
            }
        }
    }

    fn check(&self, code: &mut Assembler, check: Check, fail: Label) {
        let program = self.programs.programs[usize::from(check.program)].kind;
        let (skip, is_layer4) = (code.label(), program.is_layer4());
        if is_layer4 {
            code.load(4, 1, PACKET, field::FRAGMENT as i16);
            code.jump_if(Condition(1, AtLeast, Constant(kind::LATER)), skip);
        }
        let cache = is_layer4.then_some((PACKET, field::UNMATCHED as i16));
        test_result(code, check.bits, cache, fail, |code| {
            self.call(code, program, self.functions[&check.program])
        });
        code.bind(skip);
    }

    fn call(&self, code: &mut Assembler, program: ProgramKind, functions: Functions) {
        let (is_split, done) = (code.label(), code.label());
        code.load(4, 1, CONTEXT, data_offset(self.hook));
        code.load(4, 0, CONTEXT, data_offset(self.hook) + 4);
        code.compute(op::SUB, 0, Register(1));
        code.compute(op::MOV, 1, Register(CONTEXT));
        for (register, input) in (2..).zip([field::NETWORK, field::TRANSPORT, field::END, field::LENGTH]) {
            code.load(4, register, PACKET, input as i16);
        }
        if program == ProgramKind::Queues {
            code.load(4, 2, CONTEXT, RX_QUEUE);
        }
        code.jump_if(Condition(0, Below, Register(5)), is_split);
        code.call(functions.direct);
        code.jump(done);
        code.bind(is_split);
        code.call(functions.by_helper);
        code.bind(done);
    }
}

/// Jumps to `fail` unless the result of `call` has all `bits`. The word at `cache`, a register and an offset, spares repeated calls.
pub fn test_result(
    code: &mut Assembler,
    bits: u64,
    cache: Option<(u8, i16)>,
    fail: Label,
    call: impl FnOnce(&mut Assembler),
) {
    let known = code.label();
    if let Some((base, offset)) = cache {
        code.load(8, 0, base, offset);
        code.jump_if_zero(0, false, known);
    }
    call(code);
    code.compute(op::XOR, 0, Constant(u32::MAX));
    if let Some((base, offset)) = cache {
        code.store(8, base, offset, Register(0));
    }
    code.bind(known);
    let bits = code.constant(bits, 1);
    code.jump_on(op::JSET, 0, bits, fail);
}
