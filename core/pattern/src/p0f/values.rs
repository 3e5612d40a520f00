//! Emits the code that records the contents of TCP options. The options are known to lie within the header.

use sluice_plan::match_program::Operation::{ShiftLeft, Xor};
use sluice_plan::match_program::Relation::{AtLeast, AtMost, NotEqual};
use sluice_plan::match_program::{Builder, Var};
use sluice_policy::pattern::P0fQuirk;

use super::facts::{self, FACTS, SCRATCH, mark, mark_if_any, mark_unless};
use super::options;

/// Records the value of the option at `base + offset`. If `is_repeated`, it replaces the value of an earlier option.
pub fn read(code: &mut Builder, kind: u8, base: Var, offset: u32, is_repeated: bool) {
    let (field, bytes) = match kind {
        options::MSS => (facts::MSS, 2),
        options::WINDOW_SCALE => (facts::SCALE, 1),
        options::TIMESTAMPS => (facts::TIMESTAMPED, 8),
        _ => return,
    };
    if is_repeated {
        facts::clear(code, field);
    }
    code.load(SCRATCH, bytes, Some(base), offset + 2);
    if kind == options::TIMESTAMPS {
        return record_timestamps(code);
    }
    if kind == options::WINDOW_SCALE {
        mark_unless(code, P0fQuirk::ExcessiveScale, SCRATCH, AtMost, options::MAX_SCALE.into());
    }
    code.compute(SCRATCH, ShiftLeft, facts::shift(field));
    code.compute(FACTS, Xor, SCRATCH);
}

fn record_timestamps(code: &mut Builder) {
    let timestamped = code.label();
    let done = code.label();
    // The sender's timestamp is the high half of the word, and the echoed timestamp the low half.
    code.jump_if(SCRATCH, AtLeast, 1 << 32, timestamped);
    mark(code, P0fQuirk::ZeroTimestamp);
    code.jump(done);
    code.bind(timestamped);
    code.compute(FACTS, Xor, facts::TIMESTAMPED);
    code.bind(done);
    mark_if_any(code, P0fQuirk::NonZeroEchoedTimestamp, SCRATCH, u32::MAX.into());
}

/// Examines the padding behind the end-of-list option at `base + offset`. Like p0f, it skips the last byte.
pub fn read_padding(code: &mut Builder, padding: u8, base: Var, offset: u32) {
    let non_zero = code.label();
    let done = code.label();
    let mut next = offset + 1;
    let end = offset + u32::from(padding);
    while let Some(bytes) = [8, 4, 2, 1].into_iter().find(|bytes| next + u32::from(*bytes) <= end) {
        code.load(SCRATCH, bytes, Some(base), next);
        code.jump_if(SCRATCH, NotEqual, 0, non_zero);
        next += u32::from(bytes);
    }
    code.jump(done);
    code.bind(non_zero);
    mark(code, P0fQuirk::NonZeroPadding);
    code.bind(done);
}
