//! Emits the code that reads the IP header and the fixed part of the TCP header.

use sluice_plan::match_program::Operation::{Add, And, ShiftLeft, ShiftRight, Subtract, Xor};
use sluice_plan::match_program::Relation::{Above, AtLeast, Equal, Overlaps};
use sluice_plan::match_program::{Builder, Label, Var};
use sluice_policy::pattern::P0fQuirk;

use super::facts::{self, FACTS, RESULT, SCRATCH, TCP, WORD, jump_if_none, mark, mark_if_any, mark_unless};

/// Bits in the first 8 bytes of an IPv4 header.
mod ipv4 {
    /// Every header length above 5 words has one of these bits.
    pub const HAS_OPTIONS: u64 = 0x0a << 56;
    pub const ECN: u64 = 3 << 48;
    pub const ID: u64 = 0xffff << 16;
    pub const RESERVED: u64 = 0x8000;
    pub const DONT_FRAGMENT: u64 = 0x4000;
    pub const FRAGMENT: u64 = 0x3fff;
    /// The first byte of a header without options: version 4, and a length of 5 words.
    pub const PLAIN_FIRST_BYTE: u64 = 0x45;
}

/// Bits in the first 8 bytes of an IPv6 header.
mod ipv6 {
    pub const VERSION: u64 = 6 << 60;
    pub const ECN: u64 = 3 << 52;
    pub const FLOW_LABEL: u64 = 0xf_ffff << 32;
    pub const HOP_LIMIT: u64 = 0xff;
}

/// Bits in the bytes 12 to 19 of a TCP header.
mod tcp {
    /// NS, CWR and ECE.
    pub const ECN: u64 = 0x1c0 << 48;
    pub const URG: u64 = 0x20 << 48;
    pub const PSH: u64 = 0x08 << 48;
    pub const SYN: u64 = 0x02 << 48;
    pub const ACK_RST_FIN: u64 = 0x15 << 48;
    pub const URGENT_POINTER: u64 = 0xffff;
}

/// Jumps to `miss` unless the packet is a SYN whose TCP header ends within it. Leaves that header's length in [`WORD`].
pub fn read(code: &mut Builder, miss: Label) {
    code.load(WORD, 8, Some(TCP), 12);
    code.jump_if(WORD, Overlaps, tcp::ACK_RST_FIN, miss);
    jump_if_none(code, WORD, tcp::SYN, miss);
    code.opaque_zero(RESULT, Var::END);
    read_ip(code, miss);
    read_flags(code);
    // The sequence number is the high half of this word, and the acknowledgement number the low half.
    code.load(SCRATCH, 8, Some(TCP), 4);
    mark_unless(code, P0fQuirk::ZeroSequence, SCRATCH, AtLeast, 1 << 32);
    mark_if_any(code, P0fQuirk::NonZeroAck, SCRATCH, u32::MAX.into());
    read_length(code, miss);
}

/// Loads the length of the TCP header in bytes.
pub fn load_tcp_length(code: &mut Builder, to: Var) {
    code.load(to, 1, Some(TCP), 12);
    code.compute(to, ShiftRight, 4);
    code.compute(to, ShiftLeft, 2);
}

fn read_ip(code: &mut Builder, miss: Label) {
    let is_ipv6 = code.label();
    let unusual = code.label();
    let done = code.label();
    // The TTL of IPv4 is loaded for both versions, because the next load overwrites the header's offset.
    code.load(FACTS, 1, Some(Var::NETWORK), 8);
    code.load(SCRATCH, 8, Some(Var::NETWORK), 0);
    code.jump_if(SCRATCH, AtLeast, ipv6::VERSION, is_ipv6);
    code.compute(FACTS, Xor, RESULT);
    branch(code, ipv4::DONT_FRAGMENT, |code, dont_fragment| {
        branch(code, ipv4::ID, |code, has_id| {
            code.compute(FACTS, Xor, facts::IPV4_CLASSES[dont_fragment][has_id]);
            code.jump_if(
                SCRATCH,
                Overlaps,
                ipv4::HAS_OPTIONS | ipv4::ECN | ipv4::RESERVED | ipv4::FRAGMENT,
                unusual,
            );
            code.jump(done);
        });
    });

    code.bind(unusual);
    code.jump_if(SCRATCH, Overlaps, ipv4::FRAGMENT, miss);
    mark_if_any(code, P0fQuirk::Ecn, SCRATCH, ipv4::ECN);
    mark_if_any(code, P0fQuirk::ReservedFlag, SCRATCH, ipv4::RESERVED);
    // The first byte exceeds that of a plain header by the number of option words.
    code.compute(SCRATCH, ShiftRight, 56);
    code.compute(SCRATCH, Subtract, ipv4::PLAIN_FIRST_BYTE);
    code.compute(SCRATCH, ShiftLeft, facts::shift(facts::IP_OPTIONS));
    code.compute(FACTS, Xor, SCRATCH);
    code.jump(done);

    code.bind(is_ipv6);
    code.set(FACTS, SCRATCH);
    code.compute(FACTS, And, ipv6::HOP_LIMIT);
    code.compute(FACTS, Xor, RESULT);
    mark_if_any(code, P0fQuirk::Ecn, SCRATCH, ipv6::ECN);
    branch(code, ipv6::FLOW_LABEL, |code, has_label| {
        code.compute(FACTS, Xor, facts::IPV6_CLASSES[has_label]);
        code.jump(done);
    });
    code.bind(done);
}

/// Emits `arm(0)` for a [`SCRATCH`] with none of the bits, and `arm(1)` for the rest. Each arm ends with a jump.
fn branch(code: &mut Builder, bits: u64, arm: impl Fn(&mut Builder, usize)) {
    let has_bits = code.label();
    code.jump_if(SCRATCH, Overlaps, bits, has_bits);
    arm(code, 0);
    code.bind(has_bits);
    arm(code, 1);
}

fn read_flags(code: &mut Builder) {
    let urgent = code.label();
    let done = code.label();
    jump_if_none(code, WORD, tcp::ECN | tcp::URG | tcp::PSH | tcp::URGENT_POINTER, done);
    mark_if_any(code, P0fQuirk::Ecn, WORD, tcp::ECN);
    mark_if_any(code, P0fQuirk::PushFlag, WORD, tcp::PSH);
    code.jump_if(WORD, Overlaps, tcp::URG, urgent);
    mark_if_any(code, P0fQuirk::UrgentPointer, WORD, tcp::URGENT_POINTER);
    code.jump(done);
    code.bind(urgent);
    mark(code, P0fQuirk::UrgentFlag);
    code.bind(done);
}

fn read_length(code: &mut Builder, miss: Label) {
    let done = code.label();
    // The length is loaded again, so that the verifier forgets what it has learned about the flags in the same word.
    load_tcp_length(code, WORD);
    code.set(SCRATCH, TCP);
    code.compute(SCRATCH, Add, WORD);
    code.jump_if(SCRATCH, Equal, Var::END, done);
    code.jump_if(SCRATCH, Above, Var::END, miss);
    code.compute(FACTS, Xor, facts::PAYLOAD);
    code.bind(done);
}
