//! Emits address set tests. The compiled program's functions do the lookup (`ebpf/src/sets.rs`).

use sluice_abi::{SharedMap, set_place};

use super::compare::load_address;
use super::emitter::Emitter;
use super::shape::Field;
use crate::load::assembler::Operand::Constant;
use crate::load::assembler::{Condition, Label, Relation::*};
use crate::load::instruction::op;

/// Falls through if the address is in one of the sets, and jumps to `fail` otherwise.
pub fn test(emitter: &mut Emitter, field: Field, places: &[u32], fail: Label) -> Option<()> {
    let (found, is_v6) = (emitter.code.label(), field.bytes == 16);
    for (number, place) in (1..).zip(places) {
        let (element, is_last) = (set_place(*place, is_v6), number == places.len());
        let miss = if is_last { fail } else { emitter.code.label() };
        // A set without addresses of this family has no map, which spares the call.
        emitter.look_up(emitter.symbols.map(SharedMap::Sets), element, miss);
        let code = &mut emitter.code;
        code.compute32(op::MOV, 1, Constant(element));
        load_address(code, 2, field);
        code.call_function(emitter.symbols.set_lookups[usize::from(is_v6)]?);
        code.jump_if(Condition(0, Equal, Constant(0)), miss);
        if !is_last {
            code.jump(found);
            code.bind(miss);
        }
    }
    emitter.code.bind(found);
    Some(())
}
