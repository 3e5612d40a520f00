//! The program's variables, and the word in which it collects the facts about a SYN.
//!
//! The verifier must know nothing about [`FACTS`], or every combination of quirks would be a path of its own. The word
//! therefore starts unknown and changes only by XOR, which keeps it unknown.

use sluice_plan::match_program::Operation::{And, Or, Xor};
use sluice_plan::match_program::{Builder, Label, Relation, Var};
use sluice_policy::pattern::P0fQuirk;

/// Free once the IP header is loaded.
pub const SCRATCH: Var = Var::NETWORK;
pub const TCP: Var = Var::TRANSPORT;
/// The bytes of options that the walk has not read. Free once the payload class is known.
pub const LEFT: Var = Var::END;
/// Used after the options are read.
pub const WINDOW: Var = Var::END;
pub const FACTS: Var = Var(3);
pub const WORD: Var = Var(4);
/// Until signatures are compared, it is a 0 that the verifier does not know.
pub const RESULT: Var = Var(5);
/// The offset of the walk's next option.
pub const CURSOR: Var = Var(6);

/// The TTL is lowest, so that one subtraction checks both its range and all other fields.
pub const TTL: u64 = 0xff;
pub const SCALE: u64 = 0xff << 8;
pub const MSS: u64 = 0xffff << 16;
/// Bits 32 to 47 are the quirks, except those that [`IPV4_CLASSES`] and [`IPV6_CLASSES`] express.
pub const QUIRKS: u64 = 0xffff << 32;
/// The words of IPv4 options.
pub const IP_OPTIONS: u64 = 0xf << 48;
pub const PAYLOAD: u64 = 1 << 52;
/// The last timestamp option has a value other than 0.
pub const TIMESTAMPED: u64 = 1 << 53;

/// A packet has the bit of exactly one class, and a signature forbids the classes that it does not accept. One comparison
/// thus serves both IP versions. The IPv4 classes are indexed by whether DF is set, then by whether the ID is other than 0.
pub const IPV4_CLASSES: [[u64; 2]; 2] = [[1 << 54, 1 << 55], [1 << 56, 1 << 57]];
/// Indexed by whether the flow label is other than 0.
pub const IPV6_CLASSES: [u64; 2] = [1 << 58, 1 << 59];
pub const IPV6: u64 = IPV6_CLASSES[0] | IPV6_CLASSES[1];
pub const CLASSES: u64 = 0x3f << 54;

/// Returns the position of the field's lowest bit.
pub fn shift(field: u64) -> u64 {
    field.trailing_zeros().into()
}

/// Returns the quirk's bit in [`FACTS`], or 0 for a quirk that the classes express.
pub fn bit(quirk: P0fQuirk) -> u64 {
    match quirk {
        P0fQuirk::DontFragment | P0fQuirk::NonZeroId | P0fQuirk::ZeroId | P0fQuirk::FlowLabel => 0,
        _ => 1 << (shift(QUIRKS) + quirk as u64),
    }
}

/// Records a quirk that may be recorded already. The XOR with the zero in [`RESULT`] hides the bit from the verifier again.
pub fn mark(code: &mut Builder, quirk: P0fQuirk) {
    code.compute(FACTS, Or, bit(quirk));
    code.compute(FACTS, Xor, RESULT);
}

pub fn clear(code: &mut Builder, field: u64) {
    code.compute(FACTS, And, !field);
    code.compute(FACTS, Xor, RESULT);
}

pub fn mark_unless(code: &mut Builder, quirk: P0fQuirk, left: Var, relation: Relation, right: u64) {
    let done = code.label();
    code.jump_if(left, relation, right, done);
    mark(code, quirk);
    code.bind(done);
}

pub fn mark_if_any(code: &mut Builder, quirk: P0fQuirk, word: Var, bits: u64) {
    let done = code.label();
    jump_if_none(code, word, bits, done);
    mark(code, quirk);
    code.bind(done);
}

pub fn jump_if_none(code: &mut Builder, word: Var, bits: u64, target: Label) {
    let has_bits = code.label();
    code.jump_if(word, Relation::Overlaps, bits, has_bits);
    code.jump(target);
    code.bind(has_bits);
}
