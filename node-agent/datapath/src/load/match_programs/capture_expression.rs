//! Puts a capture's expression in place of the placeholders in `ebpf/src/tap/capture.rs`.

use aya_obj::Function;
use aya_obj::btf::Btf;
use aya_obj::generated::bpf_func_info;

use super::placeholder::replace_placeholder;
use super::translate::{self, Access};
use crate::error::LoadError;
use crate::load::assembler::Assembler;
use crate::load::functions::{starts, type_of};

use crate::load::spec::LoadSpec;

const PLACEHOLDERS: [(&str, Access); 2] =
    [("capture_expression", Access::Direct), ("capture_split_expression", Access::Helper)];

/// Takes a specialised program. It moves other functions, so it must run before their positions are noted.
pub fn link(program: &mut Function, btf: Option<&Btf>, spec: &LoadSpec) -> Result<(), LoadError> {
    let Some(capture) = &spec.capture else { return Ok(()) };
    for (name, access) in PLACEHOLDERS {
        let missing = || LoadError::Object(format!("it has no placeholder {name}"));
        let type_id = type_of(btf, name).ok_or_else(missing)?;
        // A program that only records flows captures nothing.
        let Some(placeholder) = starts(program, type_id).next() else { continue };

        let mut code = Assembler::default();
        translate::function(&mut code, &capture.expression, spec, access);
        let too_long = || LoadError::Object("a jump in the capture's expression is too long".into());
        let generated = code.finish().ok_or_else(too_long)?;

        let start = program.instructions.len();
        program.func_info.func_info.push(bpf_func_info { insn_off: start as u32, type_id });
        replace_placeholder(program, placeholder, generated);
    }
    Ok(())
}
