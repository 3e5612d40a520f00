//! Emits address set tests. Compiled code does the lookup (`ebpf/src/sets.rs`).

use sluice_abi::{SharedMap, set_place};

use super::compare::load_address;
use super::emitter::Emitter;
use super::registers::{CONTEXT, FRAME, LENGTH};
use super::shape::Field;
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::instruction::op;

/// Falls through if the address is in one of the sets, and jumps to `fail` otherwise.
pub fn test(emitter: &mut Emitter, field: Field, places: &[u32], fail: Label) -> Option<()> {
    let (found, is_v6, symbols) = (emitter.code.label(), field.bytes == 16, emitter.symbols);
    for (number, place) in (1..).zip(places) {
        let (element, is_last) = (set_place(*place, is_v6), number == places.len());
        let miss = if is_last { fail } else { emitter.code.label() };
        let load_arguments = |code: &mut Assembler| {
            code.compute32(op::MOV, 1, Constant(element));
            load_address(code, 2, field);
        };
        if is_v6 {
            // A set without IPv6 addresses has no map, which spares the call.
            emitter.look_up(symbols.map(SharedMap::Sets), element, miss);
        } else {
            load_arguments(&mut emitter.code);
            emitter.inline(&symbols.set_front, &[CONTEXT, FRAME, LENGTH]);
            emitter.code.jump_if(Condition(0, Equal, Constant(0)), miss);
            emitter.code.jump_if(Condition(0, Equal, Constant(1)), found);
            emitter.code.compute32(op::MOV, 3, Register(0));
        }
        let code = &mut emitter.code;
        load_arguments(code);
        code.call_function(symbols.set_lookups[usize::from(is_v6)]?);
        code.jump_if(Condition(0, Equal, Constant(0)), miss);
        if !is_last {
            code.jump(found);
            code.bind(miss);
        }
    }
    emitter.code.bind(found);
    Some(())
}
