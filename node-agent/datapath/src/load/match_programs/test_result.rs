//! Emits the test of a match program's result. The inverted result may be cached in a word, which is 0 until the program has run.

use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Label};
use crate::load::instruction::argument::{FIRST, RESULT};
use crate::load::instruction::op;

#[must_use]
pub struct Pending {
    cache: Option<(u8, i16)>,
    known: Label,
}

/// The call of the program must follow. `cache` is a register and an offset from it.
pub fn begin(code: &mut Assembler, cache: Option<(u8, i16)>) -> Pending {
    let known = code.label();
    if let Some((base, offset)) = cache {
        code.load(8, RESULT, base, offset);
        code.jump_if_zero(RESULT, false, known);
    }
    Pending { cache, known }
}

impl Pending {
    /// Jumps to `fail` unless the result has all these bits.
    pub fn test(self, code: &mut Assembler, bits: u64, fail: Label) {
        code.compute(op::XOR, RESULT, Constant(u32::MAX));
        if let Some((base, offset)) = self.cache {
            code.store(8, base, offset, Register(RESULT));
        }
        code.bind(self.known);
        let bits = code.constant(bits, FIRST);
        code.jump_on(op::JSET, RESULT, bits, fail);
    }
}
