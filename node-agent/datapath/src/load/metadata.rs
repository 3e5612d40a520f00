//! Supports kernels built without the helper that lets an XDP program put metadata in front of a frame.

use aya_obj::generated::bpf_insn;

/// `call` of a function of the kernel, by its number.
const CALL: u8 = 0x85;
const ADJUST_META: i32 = 54;
/// A constant for a register; in both it is the first.
const MOVE: u8 = 0xb7;

/// Whether the verifier refused a program for want of it.
pub fn is_missing(log: &str) -> bool {
    let is_refusal =
        |line: &&str| line.starts_with("program of this type cannot use") || line.starts_with("unknown func");
    log.lines().filter(is_refusal).any(|line| line.contains("bpf_xdp_adjust_meta#"))
}

/// The program is told what it is told by a driver without room: packets pass without their mark, and are counted.
pub fn without(instructions: &[bpf_insn]) -> Vec<bpf_insn> {
    let told = |one: &bpf_insn| match (one.code, one.src_reg(), one.imm) {
        (CALL, 0, ADJUST_META) => bpf_insn { code: MOVE, imm: -libc::EOPNOTSUPP, ..*one },
        _ => *one,
    };
    instructions.iter().map(told).collect()
}
