//! Patches deliberate faults into the program for mutation tests.

use std::borrow::Cow;

use aya_obj::Object;

use super::snippets::Snippets;
use crate::error::LoadError;

/// Replaces the constant `from` with `to` in every instruction with this opcode, in functions whose name ends
/// with `function`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patch {
    pub function: &'static str,
    pub opcode: u8,
    pub from: i32,
    pub to: i32,
}

pub fn apply(object: &mut Object, snippets: &mut Cow<Snippets>, patches: &[Patch]) -> Result<(), LoadError> {
    for patch in patches {
        let functions = object
            .functions
            .values_mut()
            .chain(snippets.to_mut().functions.values_mut())
            .filter(|function| function.name.ends_with(patch.function));
        let mut matching = functions
            .flat_map(|function| &mut function.instructions)
            .filter(|instruction| instruction.code == patch.opcode && instruction.imm == patch.from)
            .peekable();
        if matching.peek().is_none() {
            return Err(LoadError::Object(format!("no instruction for {patch:x?}")));
        }
        for instruction in matching {
            instruction.imm = patch.to;
        }
    }
    Ok(())
}
