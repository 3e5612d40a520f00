//! Emits comparisons of a part of the name: word by word with one text, or by its hash with many.

use sluice_plan::match_program::Operation::{Add, And, Multiply, Or, ShiftLeft, ShiftRight, Subtract, Xor};
use sluice_plan::match_program::Relation::{Above, AtLeast, AtMost, NotEqual};
use sluice_plan::match_program::{Builder, Label, Var};

use super::question::{CURSOR, END, HASH, SPAN, SPARE, VALUE};

/// The golden ratio, an odd number whose bits are well mixed.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
const WORD: usize = 8;
const CASE_BIT: u8 = 0x20;

/// Bytes in wire format: one label with its length, or all that remains of a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text {
    pub ends_name: bool,
    pub ignores_case: bool,
    /// In lower case if it ignores case. `None` is any byte.
    pub bytes: Vec<Option<u8>>,
}

impl Text {
    /// Falls through if the name has this text at `offset` from the cursor.
    pub fn compare(&self, code: &mut Builder, offset: usize, fail: Label) {
        let length = self.bytes.len();
        bytes_left(code, VALUE);
        code.jump_if(VALUE, if self.ends_name { NotEqual } else { AtMost }, (offset + length) as u64, fail);
        // The last word overlaps the one before it.
        let size = WORD.min(1 << length.ilog2());
        for start in (0..length).step_by(size).map(|start| start.min(length - size)) {
            let bytes = &self.bytes[start..start + size];
            let ignored = word(bytes.iter().map(|byte| match byte {
                None => 0xff,
                Some(byte) if self.ignores_case && byte.is_ascii_alphabetic() => CASE_BIT,
                Some(_) => 0,
            }));
            code.load(VALUE, size as u8, Some(CURSOR), (offset + start) as u32);
            if ignored != 0 {
                code.compute(VALUE, Or, ignored);
            }
            code.jump_if(VALUE, NotEqual, ignored | word(bytes.iter().map(|byte| byte.unwrap_or(0))), fail);
        }
    }

    /// Returns what [`hash`] computes for this text, unless it has a wildcard.
    pub fn hash(&self) -> Option<u64> {
        let bytes: Vec<u8> = self.bytes.iter().copied().collect::<Option<_>>()?;
        let last = bytes.len().saturating_sub(WORD);
        let words = (0..bytes.len()).step_by(WORD).map(|start| {
            word(bytes[start.min(last)..].iter().copied().chain(std::iter::repeat(0)).take(WORD))
        });
        Some(words.fold(bytes.len() as u64, |hash, word| {
            let hash = (hash ^ word).wrapping_mul(MULTIPLIER);
            hash ^ hash >> 32
        }))
    }
}

/// Leaves in [`VALUE`] the hash of the label at `offset` from the cursor, or of the rest of the name if `longest` ends the name.
/// Jumps to `fail` if that is longer than `longest`.
pub fn hash(code: &mut Builder, longest: &Text, offset: usize, fail: Label) {
    let last_word = code.label();
    let whole_word = code.label();
    if longest.ends_name {
        bytes_left(code, SPAN);
        code.compute(SPAN, Subtract, offset as u64);
    } else {
        code.load(SPAN, 1, Some(CURSOR), offset as u32);
        code.compute(SPAN, Add, 1);
    }
    code.jump_if(SPAN, Above, longest.bytes.len() as u64, fail);
    code.set(HASH, SPAN);
    for start in (0..longest.bytes.len().saturating_sub(WORD)).step_by(WORD) {
        code.jump_if(SPAN, AtMost, (start + WORD) as u64, last_word);
        code.load(VALUE, WORD as u8, Some(CURSOR), (offset + start) as u32);
        mix(code, longest.ignores_case);
    }
    // The last word ends with the text. The message's header keeps it inside the frame.
    code.bind(last_word);
    code.set(VALUE, CURSOR);
    code.compute(VALUE, Add, SPAN);
    code.compute(VALUE, Subtract, WORD as u64);
    code.load(VALUE, WORD as u8, Some(VALUE), offset as u32);
    code.jump_if(SPAN, AtLeast, WORD as u64, whole_word);
    // The text is shorter than a word. Shifting by 8 bits for each missing byte removes the bytes before it.
    code.set(SPARE, WORD as u64);
    code.compute(SPARE, Subtract, SPAN);
    code.compute(SPARE, ShiftLeft, 3);
    code.compute(VALUE, ShiftLeft, SPARE);
    code.bind(whole_word);
    mix(code, longest.ignores_case);
    code.set(VALUE, HASH);
}

fn bytes_left(code: &mut Builder, to: Var) {
    code.set(to, END);
    code.compute(to, Subtract, CURSOR);
}

/// Emits the step that mixes the word in [`VALUE`] into [`HASH`].
fn mix(code: &mut Builder, ignores_case: bool) {
    if ignores_case {
        lower_case(code);
    }
    code.compute(VALUE, Xor, HASH);
    code.compute(VALUE, Multiply, MULTIPLIER);
    code.set(HASH, VALUE);
    code.compute(VALUE, ShiftRight, 32);
    code.compute(HASH, Xor, VALUE);
}

/// Converts the ASCII capitals among the eight bytes of [`VALUE`]. Length bytes are below 64, so they stay unchanged.
fn lower_case(code: &mut Builder) {
    let each = |byte: u8| u64::from_ne_bytes([byte; WORD]);
    code.set(SPARE, VALUE);
    code.compute(SPARE, And, each(0x7f));
    code.compute(SPARE, Add, each(0x80 - b'A'));
    // Each byte is now its distance from `A`, modulo 128. A distance of 26 or more sets its top bit.
    code.compute(SPARE, And, each(0x7f));
    code.compute(SPARE, Add, each(0x80 - 26));
    code.compute(SPARE, Or, VALUE);
    code.compute(SPARE, ShiftRight, 2);
    code.compute(SPARE, And, each(CASE_BIT));
    code.compute(SPARE, Xor, each(CASE_BIT));
    code.compute(VALUE, Or, SPARE);
}

fn word(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0, |word, byte| word << 8 | u64::from(byte))
}
