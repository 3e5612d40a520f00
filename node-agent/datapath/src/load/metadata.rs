//! Supports kernels built without the helper that lets an XDP program put metadata in front of a frame.

use aya_obj::generated::bpf_insn;

/// The opcode of a helper call.
const CALL: u8 = 0x85;
/// The value of `src` in a call of a helper.
const HELPER: u8 = 0;
const ADJUST_META: i32 = 54;
/// The opcode that moves a constant into a register. A call's `dst` is 0, so its replacement writes register
/// 0.
const MOVE: u8 = 0xb7;

/// Whether the verifier rejected a program because the helper is missing.
pub fn is_missing(log: &str) -> bool {
    let is_rejection =
        |line: &&str| line.starts_with("program of this type cannot use") || line.starts_with("unknown func");
    log.lines().filter(is_rejection).any(|line| line.contains("bpf_xdp_adjust_meta#"))
}

/// Replaces each call with the error that a driver without headroom returns. Packets then pass unmarked and
/// are counted.
pub fn without(instructions: &[bpf_insn]) -> Vec<bpf_insn> {
    let patched = |instruction: &bpf_insn| match (instruction.code, instruction.src_reg(), instruction.imm) {
        (CALL, HELPER, ADJUST_META) => bpf_insn { code: MOVE, imm: -libc::EOPNOTSUPP, ..*instruction },
        _ => *instruction,
    };
    instructions.iter().map(patched).collect()
}
