//! Emits the test of a match program's result.
//!
//! A word of memory may cache the result, so that several checks need only one run. It holds the inverted result, and 0 until the
//! program has run.

use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Label};
use crate::load::instruction::argument::{FIRST, RESULT};
use crate::load::instruction::op;

/// A test that waits for the call of its program to be emitted.
#[must_use]
pub struct Pending {
    cache: Option<(u8, i16)>,
    known: Label,
}

/// Emits a jump over the call if the result is cached. The caller must emit that call next.
///
/// `cache` is the address of the word, as a register and an offset from it.
pub fn begin(code: &mut Assembler, cache: Option<(u8, i16)>) -> Pending {
    let known = code.label();
    if let Some((base, offset)) = cache {
        code.load(8, RESULT, base, offset);
        code.jump_unless_zero(RESULT, known);
    }
    Pending { cache, known }
}

impl Pending {
    /// Jumps to `fail` unless the result has all these bits.
    pub fn test(self, code: &mut Assembler, bits: u64, fail: Label) {
        // The constant is sign-extended, so this inverts all 64 bits.
        code.compute(op::XOR, RESULT, Constant(u32::MAX));
        if let Some((base, offset)) = self.cache {
            code.store(8, base, offset, Register(RESULT));
        }
        code.bind(self.known);
        let bits = code.constant(bits, FIRST);
        code.jump_on(op::JSET, RESULT, bits, fail);
    }
}
