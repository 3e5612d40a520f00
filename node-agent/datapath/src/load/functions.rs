//! Finds the functions of a linked program by their BTF types.

use std::collections::BTreeMap;

use aya_obj::Function;
use aya_obj::btf::{Btf, BtfKind};

/// The position of each match program's function for frames in a single buffer.
pub type Positions = BTreeMap<u16, usize>;

/// Returns the type of the object's function with this name.
pub fn type_of(btf: Option<&Btf>, name: &str) -> Option<u32> {
    btf?.id_by_type_name_kind(name, BtfKind::Func).ok()
}

/// Returns the positions of the functions of one type.
pub fn starts(program: &Function, type_id: u32) -> impl Iterator<Item = usize> {
    let functions = program.func_info.func_info.iter().filter(move |function| function.type_id == type_id);
    functions.map(|function| function.insn_off as usize)
}
