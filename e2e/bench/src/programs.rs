//! Records program sizes, which do not depend on machine load.

use serde::{Deserialize, Serialize};
use sluice_datapath::load::ProgramFacts;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Facts {
    pub name: String,
    /// Instructions that remain after the verifier has removed dead code.
    pub instructions: u32,
    /// Bytes of machine code.
    pub jited: u32,
    /// Instructions that the verifier walked.
    pub verified: u32,
}

const INSTRUCTION_BYTES: u32 = 8;

impl Facts {
    pub fn of(name: &str, facts: &ProgramFacts) -> Facts {
        Facts {
            name: name.to_owned(),
            instructions: facts.translated_size / INSTRUCTION_BYTES,
            jited: facts.jited_size,
            verified: facts.verified_instructions,
        }
    }
}
