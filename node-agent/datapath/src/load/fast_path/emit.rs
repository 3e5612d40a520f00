//! Emits the fast path: header checks, rules and counting. Its conditions for a common packet are those of `ebpf/src/parse/fast.rs`.

mod ending;

use std::collections::BTreeMap;
use std::mem::offset_of;
use std::os::fd::RawFd;

use sluice_abi::{Config, Counted, Sampling};
use sluice_plan::Check;

use super::compare::{self, CONTEXT, DATA_END, FRAME};
use super::rule::{Action, NETWORK, Rule, Shape, Test};
use super::sets;
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::instruction::{FRAME as STACK, Instruction, op};
use crate::load::match_programs::{Positions, test_result};
use crate::test_run::XdpAction;

/// Holds the end of the frame, and its length once the headers are checked.
const LENGTH: u8 = 8;
/// Offsets in `struct xdp_md`.
const DATA: i16 = 0;
const INGRESS: i16 = 12;
/// Test runs arrive on this interface, and need the compiled program's trace.
const LOOPBACK: u32 = 1;
const ACK: u32 = 0x10;
/// The stack word that caches the result of the `dns` or `p0f` program until a rule decides.
const UNMATCHED: i16 = -16;

/// The maps and functions that the code shares with the compiled program.
pub struct Symbols {
    pub counters: RawFd,
    pub statistics: RawFd,
    pub sampling: RawFd,
    pub peer_ports: RawFd,
    pub sets: RawFd,
    /// Positions of the set lookups for IPv4 and IPv6, if the program has them.
    pub set_lookups: [Option<usize>; 2],
    /// The relocated instructions of `ebpf/src/balance/fast.rs`.
    pub balancer: Vec<Instruction>,
    /// `None` for code that will not be loaded.
    pub programs: Option<Positions>,
    /// The position of the function that selects packets for a capture, if the program has it.
    pub capture: Option<usize>,
}

/// Returns `None` if a rule needs a function that the program lacks.
pub fn code(shapes: &[(Shape, Vec<Rule>)], config: &Config, symbols: &Symbols) -> Option<Vec<Instruction>> {
    let mut code = Assembler::default();
    let defer = code.label();
    let mut emitter = Emitter { code, config, symbols, defer, endings: BTreeMap::new() };
    emitter.start();
    for (shape, rules) in shapes {
        let other_shape = emitter.code.label();
        emitter.identify(*shape, other_shape);
        emitter.check_lengths(*shape);
        if shape.is_tcp {
            emitter.defer_control_replies(*shape);
        }
        let tests = rules.iter().flat_map(|rule| &rule.tests);
        let caches = tests.filter(|test| matches!(test, Test::Program { is_layer4: true, .. })).count() > 1;
        if caches {
            emitter.code.store(8, STACK, UNMATCHED, Constant(0));
        }
        rules.iter().try_for_each(|rule| emitter.rule(*shape, rule, caches))?;
        emitter.code.bind(other_shape);
    }
    emitter.code.bind(defer);
    emitter.code.compute(op::MOV, 1, Register(CONTEXT));
    emitter.code.finish()
}

struct Emitter<'a> {
    code: Assembler,
    config: &'a Config,
    symbols: &'a Symbols,
    defer: Label,
    /// The code that counts and returns, by verdict and by whether a rule's counter is included.
    endings: BTreeMap<(u32, bool), Label>,
}

impl Emitter<'_> {
    /// Defers captured packets, test runs, runts, and everything while the drop stream is on.
    fn start(&mut self) {
        let code = &mut self.code;
        code.compute(op::MOV, CONTEXT, Register(1));
        if let Some(is_captured) = self.symbols.capture {
            code.call_function(is_captured);
            code.jump_if_zero(0, false, self.defer);
        }
        code.load(4, FRAME, CONTEXT, DATA);
        code.load(4, LENGTH, CONTEXT, DATA_END);
        code.load(4, 1, CONTEXT, INGRESS);
        code.jump_if(Condition(1, Equal, Constant(LOOPBACK)), self.defer);
        code.load_map_value(1, self.symbols.sampling);
        code.load(8, 1, 1, offset_of!(Sampling, until) as i16);
        code.jump_if_zero(1, false, self.defer);
        self.require_bytes(Shape::ALL[0].headers());
    }

    fn require_bytes(&mut self, bytes: i16) {
        self.code.address(1, FRAME, bytes.into());
        self.code.jump_if(Condition(1, Above, Register(LENGTH)), self.defer);
    }

    /// Checks EtherType, version, header length, fragment bits and protocol.
    fn identify(&mut self, shape: Shape, other: Label) {
        let ([high, low], protocol) = (shape.ether_type().to_be_bytes(), shape.protocol());
        let words = if shape.is_v6 {
            [
                (NETWORK - 2, [0xff, 0xff, 0xf0, 0], [high, low, 0x60, 0]),
                (NETWORK + 6, [0xff, 0, 0, 0], [protocol, 0, 0, 0]),
            ]
        } else {
            [
                (NETWORK - 2, [0xff, 0xff, 0xff, 0], [high, low, 0x45, 0]),
                (NETWORK + 6, [0x3f, 0xff, 0, 0xff], [0, 0, 0, protocol]),
            ]
        };
        for (offset, mask, value) in words {
            let holds = compare::masked(&mut self.code, FRAME, offset, &mask, &value, other);
            self.code.jump_if(!holds, other);
        }
    }

    /// Defers unless the transport header's length fits the IP packet, and the IP packet fits the frame's first buffer.
    fn check_lengths(&mut self, shape: Shape) {
        if shape != Shape::ALL[0] {
            self.require_bytes(shape.headers());
        }
        let (code, (length, counted_from)) = (&mut self.code, shape.length());
        code.compute(op::SUB, LENGTH, Register(FRAME));
        if shape.is_tcp {
            compare::tcp_header_length(code, 2, shape);
        } else {
            code.load_big_endian(2, 2, FRAME, shape.transport() + 4);
        }
        code.jump_if(Condition(2, Below, Constant((shape.headers() - shape.transport()) as u32)), self.defer);
        code.load_big_endian(length.bytes, 1, FRAME, length.offset);
        code.compute(op::ADD, 1, Constant(counted_from as u32));
        code.compute(op::ADD, 2, Constant(shape.transport() as u32));
        code.jump_if(Condition(2, Above, Register(1)), self.defer);
        code.jump_if(Condition(1, Above, Register(LENGTH)), self.defer);
    }

    /// Defers ACKs from a port that a control peer may have, for the failsafe to look at.
    fn defer_control_replies(&mut self, shape: Shape) {
        let code = &mut self.code;
        code.load_map_value(1, self.symbols.peer_ports);
        code.load(8, 1, 1, 0);
        code.load(1, 2, FRAME, shape.source_port().offset + 1);
        code.compute32(op::AND, 2, Constant(63));
        code.compute(op::RSH, 1, Register(2));
        code.compute32(op::LSH, 1, Constant(ACK.ilog2()));
        code.load(1, 2, FRAME, shape.transport() + 13);
        code.compute32(op::AND, 1, Register(2));
        code.compute32(op::AND, 1, Constant(ACK));
        code.jump_if(Condition(1, NotEqual, Constant(0)), self.defer);
    }

    fn run_program(&mut self, shape: Shape, check: Check, caches: bool, fail: Label) -> Option<()> {
        let function = match &self.symbols.programs {
            Some(positions) => *positions.get(&check.program)?,
            None => 0,
        };
        test_result(&mut self.code, check.bits, caches.then_some((STACK, UNMATCHED)), fail, |code| {
            let (length, counted_from) = shape.length();
            code.compute(op::MOV, 1, Register(CONTEXT));
            code.compute(op::MOV, 2, Constant(NETWORK as u32));
            code.compute(op::MOV, 3, Constant(shape.transport() as u32));
            code.load_big_endian(length.bytes, 4, FRAME, length.offset);
            code.compute(op::ADD, 4, Constant(counted_from as u32));
            code.compute(op::MOV, 5, Register(LENGTH));
            code.call_function(function);
        });
        Some(())
    }

    fn rule(&mut self, shape: Shape, rule: &Rule, caches: bool) -> Option<()> {
        if let (Action::Defer, [Test::Ranges(field, ranges)]) = (rule.action, rule.tests.as_slice()) {
            // The usual packet then takes no jump.
            compare::jump_if_any(&mut self.code, *field, ranges, self.defer);
            return Some(());
        }
        let next = self.code.label();
        for test in &rule.tests {
            match test {
                Test::Ranges(field, ranges) => compare::ranges(&mut self.code, *field, ranges, next),
                Test::Bytes(pattern) => compare::pattern(&mut self.code, shape, pattern, next),
                Test::Program { check, is_layer4 } => {
                    self.run_program(shape, *check, caches && *is_layer4, next)?
                }
                Test::Sets(field, places) => {
                    let function = self.symbols.set_lookups[usize::from(shape.is_v6)]?;
                    let lookup = sets::Lookup {
                        function,
                        sets: self.symbols.sets,
                        expects_miss: rule.action == Action::Defer,
                    };
                    sets::test(&mut self.code, *field, places, &lookup, next);
                }
            }
        }
        let counter = |counted: Counted, slot: u32| counted as u32 * self.config.slots + slot;
        match rule.action {
            Action::Pass(slot) => self.finish(XdpAction::Pass, slot.map(|slot| counter(Counted::Pass, slot))),
            Action::Drop(slot) => self.finish(XdpAction::Drop, Some(counter(Counted::Drop, slot))),
            Action::Defer => self.code.jump(self.defer),
        }
        self.code.bind(next);
        Some(())
    }
}
