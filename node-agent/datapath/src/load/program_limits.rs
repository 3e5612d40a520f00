//! Enforces size limits on loaded programs.

use super::prog_load::ProgramFacts;
use crate::error::{Error, Result};

/// Limits on a program's size. They are below the kernel's own, so that a plan loads on every supported
/// kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgramLimits {
    /// Instructions that the verifier walks. Linux gives up at 1,000,000.
    pub verified_instructions: u32,
    /// Machine code, about twice what the largest program with match programs takes on x86-64.
    pub jited_bytes: u32,
    /// The limit of Linux 6.1. Some later kernels allow more.
    pub maps: u32,
}

impl Default for ProgramLimits {
    fn default() -> Self {
        ProgramLimits { verified_instructions: 500_000, jited_bytes: 768 << 10, maps: 64 }
    }
}

impl ProgramLimits {
    /// Rejects a program that exceeds a limit. `interface` is used only in the error.
    pub(crate) fn check(&self, facts: &ProgramFacts, interface: &str) -> Result<()> {
        let check = |what: &'static str, size: u32, limit: u32| {
            if size > limit {
                return Err(Error::ProgramTooLarge { interface: interface.to_owned(), what, size, limit });
            }
            Ok(())
        };
        check("verifier instructions", facts.verified_instructions, self.verified_instructions)?;
        check("bytes of machine code", facts.jited_size, self.jited_bytes)?;
        check("maps", facts.maps, self.maps)
    }
}
