//! Adds a plan's match programs to the compiled program, in place of the placeholders in `ebpf/src/classify/checks.rs`.
//!
//! Each program becomes two functions, which the verifier checks on their own: one for frames in a single buffer, and one for
//! split frames. A third function runs the checks of an entry.

mod capture_expression;
mod checks;
mod placeholder;
pub mod test_result;
mod translate;

use std::collections::BTreeMap;

use aya_obj::Function;
use aya_obj::btf::Btf;
use aya_obj::generated::bpf_func_info;
use sluice_abi::{Bit, Entry, Feature};
use sluice_plan::{EntryChecks, FilterTables};

use super::assembler::Assembler;
use super::elements::element;
use super::functions::{Positions, starts, type_of};

use super::spec::LoadSpec;

use crate::error::LoadError;
use checks::{Dispatcher, Functions};
use placeholder::replace_placeholder;
use translate::Access;

pub use capture_expression::link as link_capture;

/// Adds the match programs that the interface's filters use, and returns their positions. `program` must be specialised.
pub fn link(
    program: &mut Function,
    btf: Option<&Btf>,
    tables: &FilterTables,
    spec: &LoadSpec,
) -> Result<Positions, LoadError> {
    let no_placeholders = || LoadError::Object("it has no placeholders for match programs".into());
    let checks_type = type_of(btf, "checks_hold").ok_or_else(no_placeholders)?;
    let program_type = type_of(btf, "match_program").ok_or_else(no_placeholders)?;
    // Specialisation has removed the placeholder if the program runs no checks.
    let Some(placeholder) = starts(program, checks_type).next() else { return Ok(Positions::new()) };

    let entries: Vec<&EntryChecks> = tables
        .programs
        .entries
        .iter()
        .filter(|checked| applies(tables, spec, checked.entry.into()))
        .collect();
    let mut code = Assembler::default();
    let start = program.instructions.len();
    let used = entries.iter().flat_map(|checked| &checked.checks);
    let functions: BTreeMap<u16, Functions> = used
        .map(|check| (check.program, Functions { direct: code.label(), by_helper: code.label() }))
        .collect();
    let mut declare = |code: &Assembler, type_id| {
        program
            .func_info
            .func_info
            .push(bpf_func_info { insn_off: (start + code.position()) as u32, type_id });
    };
    declare(&code, checks_type);
    Dispatcher { programs: &tables.programs, functions: &functions, hook: spec.hook }
        .emit(&mut code, &entries);
    for (number, Functions { direct, by_helper }) in &functions {
        for (label, access) in [(*direct, Access::Direct), (*by_helper, Access::Helper)] {
            declare(&code, program_type);
            code.begin_function(label);
            translate::function(
                &mut code,
                &tables.programs.programs[usize::from(*number)].code,
                spec,
                access,
            );
        }
    }
    let generated = code
        .finish()
        .ok_or_else(|| LoadError::Plan { table: "programs", problem: "a jump is too long".into() })?;

    replace_placeholder(program, placeholder, generated);

    // Each program has two functions, and that for direct access comes first.
    let direct_functions = starts(program, program_type).step_by(2);
    Ok(functions.into_keys().zip(direct_functions).collect())
}

/// Whether the entry's filter selects the interface.
pub fn applies(tables: &FilterTables, spec: &LoadSpec, entry: usize) -> bool {
    let is_selected = |bit: usize| spec.mask.get(bit / 64).is_some_and(|word| word >> (bit % 64) & 1 == 1);
    if tables.features & Feature::Large.bits() == 0 {
        return is_selected(entry);
    }
    let filter = element::<Entry>(&tables.entries, entry).map(|entry| entry.filter);
    let bits = (0..).map_while(|bit| element::<Bit>(&tables.large.bits, bit));
    bits.enumerate().any(|(position, bit)| Some(bit.filter) == filter && is_selected(position))
}
