//! Holds the compiled stages and steps of `ebpf/src/fast_path.rs`, and prepares their instructions for a program.
//!
//! They are relocated once per process. Until a load, a map is given by its number, and a function by its BTF type.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, AsRawFd};

use aya::maps::MapData;
use aya_obj::btf::Btf;
use aya_obj::{Function, Object};

use super::functions::{Positions, starts, type_of};
use super::instruction::{Code, Instruction};
use super::specialise::{Constants, specialise};
use super::stack::frame_size;
use crate::object::RODATA;

const PREFIX: &str = "fast_";
/// The helper numbers from here on stand for calls of the function with that type.
const FIRST_FUNCTION: i32 = 0x7c00_0000;

#[derive(Clone)]
pub struct Snippets {
    /// By name, without the prefix.
    pub functions: BTreeMap<String, Function>,
    maps: Vec<String>,
}

impl Snippets {
    /// Moves the snippets out of the object.
    pub fn take(object: &mut Object) -> Result<Snippets, String> {
        let mut relocated = object.clone();
        relocated.programs = object.programs.extract_if(|name, _| name.starts_with(PREFIX)).collect();
        for program in relocated.programs.values() {
            object.functions.remove(&program.function_key());
        }
        let text_sections = relocated.functions.keys().map(|(section, _)| *section).collect();
        let maps = Vec::from_iter(object.maps.keys().cloned());
        let numbered = (0..).zip(&maps).map(|(number, name)| (name.as_str(), number, &object.maps[name]));
        relocated.relocate_maps(numbered, &text_sections).map_err(|error| error.to_string())?;
        relocated.relocate_calls(&text_sections).map_err(|error| error.to_string())?;
        let mut functions = BTreeMap::new();
        for (name, program) in &relocated.programs {
            if let Some(function) = relocated.functions.remove(&program.function_key()) {
                functions.insert(name[PREFIX.len()..].to_owned(), detach(function));
            }
        }
        Ok(Snippets { functions, maps })
    }
}

/// Removes the functions that relocation has appended to a snippet. Each call then names its function by type; see
/// [`FIRST_FUNCTION`].
fn detach(mut snippet: Function) -> Function {
    let mut code = Code::of(&snippet);
    let functions = &mut snippet.func_info.func_info;
    let length = functions.get(1).map_or(code.0.len(), |second| second.insn_off as usize);
    for position in 0..length {
        if !code.targets_function(position) {
            continue;
        }
        let target = code.target(position);
        if let Some(callee) = functions.iter().find(|function| Some(function.insn_off as usize) == target) {
            code.0[position].src = 0;
            code.0[position].imm = FIRST_FUNCTION + callee.type_id as i32;
        }
    }
    functions.truncate(1);
    snippet.instructions = code.0[..length].iter().map(|instruction| (*instruction).into()).collect();
    snippet
}

/// The program into which the snippets are copied. It is linked and specialised.
pub struct Host<'a> {
    pub snippets: &'a Snippets,
    pub program: &'a Function,
    pub btf: Option<&'a Btf>,
    pub maps: &'a BTreeMap<String, MapData>,
    pub constants: &'a Constants<'a>,
    pub match_programs: &'a Positions,
    /// The fast path applies the armed rules. Otherwise the pipeline does.
    pub inlines_standby: bool,
}

impl Host<'_> {
    /// Returns a snippet with the program's constants and maps.
    pub fn specialised(&self, name: &str) -> Option<Vec<Instruction>> {
        let mut snippet = self.snippets.functions.get(name)?.clone();
        let names = &self.snippets.maps;
        let map = names.iter().position(|name| name == RODATA)? as i32;
        specialise(&mut snippet, &Constants { map, ..*self.constants });
        let mut instructions = Code::of(&snippet).0;
        for instruction in &mut instructions {
            if let Some(number) = instruction.map() {
                let map = self.maps.get(&names[number as usize])?;
                instruction.imm = map.fd().as_fd().as_raw_fd();
            }
        }
        Some(instructions)
    }

    /// Returns the most stack that any of these snippets needs.
    pub fn frame_size(&self, names: &[&str]) -> u32 {
        let is_named = |name: &String| name.rsplit_once('_').is_some_and(|(stem, _)| names.contains(&stem));
        let named = self.snippets.functions.iter().filter(|(name, _)| is_named(name));
        named.map(|(_, snippet)| frame_size(&Code::of(snippet).0)).fold(0, u32::max)
    }

    /// Whether the instruction calls a function of the program.
    pub fn is_call(instruction: Instruction) -> bool {
        instruction.is_call() && instruction.imm >= FIRST_FUNCTION && instruction.jump_to_stage().is_none()
    }

    /// Returns the position of the function that such a call names. A call of the placeholder for match programs goes to
    /// the program with the number `match_program`.
    pub fn callee(&self, call: Instruction, match_program: u16) -> Option<usize> {
        let type_id = (call.imm - FIRST_FUNCTION) as u32;
        if Some(type_id) == type_of(self.btf, "match_program") {
            return self.match_programs.get(&match_program).copied();
        }
        starts(self.program, type_id).next()
    }
}
