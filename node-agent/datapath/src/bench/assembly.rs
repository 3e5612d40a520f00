//! Builds the benchmark's helper programs from raw BPF instructions.
//!
//! They are not compiled, because a compiler would add to the overhead that is subtracted from every measurement.

use std::os::fd::{AsRawFd, BorrowedFd};

use aya_obj::generated::bpf_insn;

use super::flows::{Flows, RESTORED, SHORTEST};

const LOAD_U32: u8 = 0x61;
const LOAD_U64: u8 = 0x79;
const STORE_U64: u8 = 0x7b;
const LOAD_WIDE_CONSTANT: u8 = 0x18;
const MULTIPLY: u8 = 0x2f;
const STORE_U16: u8 = 0x6b;
const STORE_U32: u8 = 0x63;
const STORE_CONSTANT_U32: u8 = 0x62;
const LOAD_MAP: u8 = 0x18;
const MOVE: u8 = 0xbf;
const MOVE_CONSTANT: u8 = 0xb7;
const ADD_CONSTANT: u8 = 0x07;
const SUBTRACT: u8 = 0x1f;
const SUBTRACT_CONSTANT: u8 = 0x17;
const MULTIPLY_CONSTANT_32: u8 = 0x24;
const MULTIPLY_CONSTANT: u8 = 0x27;
const SHIFT_RIGHT_CONSTANT: u8 = 0x77;
const XOR: u8 = 0xaf;
const XOR_CONSTANT: u8 = 0xa7;
const AND_CONSTANT: u8 = 0x57;
const OR_CONSTANT: u8 = 0x47;
const IF_EQUAL_CONSTANT: u8 = 0x15;
const IF_ABOVE: u8 = 0x2d;
const IF_GREATER_CONSTANT: u8 = 0x65;
const JUMP: u8 = 0x05;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;

const LOOKUP_ELEMENT: i32 = 1;
const ADJUST_HEAD: i32 = 44;
const ADJUST_TAIL: i32 = 65;
const TAIL_CALL: i32 = 12;
const MAP_BY_DESCRIPTOR: u8 = 1;
const VALUE_BY_DESCRIPTOR: u8 = 2;

const XDP_ABORTED: i32 = 0;
const XDP_DROP: i32 = 1;
const XDP_PASS: i32 = 2;
const XDP_TX: i32 = 3;

/// Offsets in `struct xdp_md`.
const DATA: i16 = 0;
const DATA_END: i16 = 4;

/// Offsets in an untagged Ethernet frame without IPv4 options.
const SOURCE_ADDRESS: i16 = 14 + 12;
const SOURCE_PORT: i16 = 14 + 20;
const PROTOCOL: usize = 14 + 9;
const SEQUENCE_NUMBER: i16 = 14 + 24;
const NEXT_HEADER: usize = 14 + 6;
const SOURCE_ADDRESS_V6: i16 = 14 + 8;
/// These masks force the first byte of a 16-bit value into 64 to 95. No special-purpose IPv4 address begins
/// with such a byte.
const SPECIAL: i32 = 0xff1f;
const UNSPECIAL: i32 = 0x0040;
/// Odd, so that the product visits every number (2^32 divided by the golden ratio).
const SPREAD: i32 = 0x9e37_79b1_u32.cast_signed();

/// The file descriptors of a wrapper's maps.
pub struct Maps {
    pub chain: i32,
    pub flows: Option<i32>,
}

pub fn empty() -> Vec<bpf_insn> {
    always(XDP_DROP).to_vec()
}

pub fn pass() -> Vec<bpf_insn> {
    always(XDP_PASS).to_vec()
}

/// Makes room for an IPv4 header and transmits the frame.
pub fn grow() -> Vec<bpf_insn> {
    let mut code = vec![one(MOVE_CONSTANT, 2, 0, 0, -20), one(CALL, 0, 0, 0, ADJUST_HEAD)];
    code.extend(always(XDP_TX));
    code
}

fn always(action: i32) -> [bpf_insn; 2] {
    [one(MOVE_CONSTANT, 0, 0, 0, action), one(EXIT, 0, 0, 0, 0)]
}

/// Drops IPv4 packets whose source is in an LPM trie. The trie's keys are a prefix length and an address.
pub fn trie(map: BorrowedFd<'_>) -> Vec<bpf_insn> {
    const KEY: i16 = -8;
    const IP_END: i32 = 14 + 20;
    vec![
        one(LOAD_U32, 2, 1, DATA, 0),
        one(LOAD_U32, 3, 1, DATA_END, 0),
        one(MOVE, 4, 2, 0, 0),
        one(ADD_CONSTANT, 4, 0, 0, IP_END),
        one(IF_ABOVE, 4, 3, 11, 0),
        one(LOAD_U32, 4, 2, SOURCE_ADDRESS, 0),
        one(STORE_U32, 10, 4, KEY + 4, 0),
        one(STORE_CONSTANT_U32, 10, 0, KEY, 32),
        one(LOAD_MAP, 1, MAP_BY_DESCRIPTOR, 0, map.as_raw_fd()),
        one(0, 0, 0, 0, 0),
        one(MOVE, 2, 10, 0, 0),
        one(ADD_CONSTANT, 2, 0, 0, KEY.into()),
        one(CALL, 0, 0, 0, LOOKUP_ELEMENT),
        one(IF_EQUAL_CONSTANT, 0, 0, 2, 0),
        one(MOVE_CONSTANT, 0, 0, 0, XDP_DROP),
        one(EXIT, 0, 0, 0, 0),
        one(MOVE_CONSTANT, 0, 0, 0, XDP_PASS),
        one(EXIT, 0, 0, 0, 0),
    ]
}

/// Counts the frame in the map `number`, and leaves the count in register 4, spread over 32 bits.
fn next_number(number: i32) -> [bpf_insn; 6] {
    [
        one(LOAD_MAP, 5, VALUE_BY_DESCRIPTOR, 0, number),
        one(0, 0, 0, 0, 0),
        one(LOAD_U32, 4, 5, 0, 0),
        one(ADD_CONSTANT, 4, 0, 0, 1),
        one(STORE_U32, 5, 4, 0, 0),
        one(MULTIPLY_CONSTANT_32, 4, 0, 0, SPREAD),
    ]
}

/// Counts the frame in the map `number`, and leaves a hash of the count in register 4.
fn next_random(number: i32) -> Vec<bpf_insn> {
    let mut code = vec![
        one(LOAD_MAP, 5, VALUE_BY_DESCRIPTOR, 0, number),
        one(0, 0, 0, 0, 0),
        one(LOAD_U64, 4, 5, 0, 0),
        one(ADD_CONSTANT, 4, 0, 0, 1),
        one(STORE_U64, 5, 4, 0, 0),
        one(LOAD_WIDE_CONSTANT, 3, 0, 0, 0x7f4a_7c15),
        one(0, 0, 0, 0, SPREAD),
    ];
    let round = [
        one(MULTIPLY, 4, 3, 0, 0),
        one(MOVE, 5, 4, 0, 0),
        one(SHIFT_RIGHT_CONSTANT, 5, 0, 0, 32),
        one(XOR, 4, 5, 0, 0),
    ];
    code.extend(round.repeat(3));
    code
}

/// Register 2 holds the frame's start, and 3 its end.
pub fn generator(frame: &[u8], number: BorrowedFd<'_>, sends: bool) -> Vec<bpf_insn> {
    let mut written = restore(&frame[..RESTORED]);
    written.extend(next_number(number.as_raw_fd()));
    written.extend([
        one(SHIFT_RIGHT_CONSTANT, 4, 0, 0, 16),
        one(AND_CONSTANT, 4, 0, 0, SPECIAL),
        one(OR_CONSTANT, 4, 0, 0, UNSPECIAL),
        one(STORE_U16, 2, 4, SOURCE_ADDRESS, 0),
        one(STORE_U16, 2, 4, SOURCE_PORT, 0),
        // A number and its complement add nothing to the header's checksum.
        one(XOR_CONSTANT, 4, 0, 0, 0xffff),
        one(STORE_U16, 2, 4, SOURCE_ADDRESS + 2, 0),
    ]);
    let mut code = vec![
        one(LOAD_U32, 2, 1, DATA, 0),
        one(LOAD_U32, 3, 1, DATA_END, 0),
        one(MOVE, 4, 2, 0, 0),
        one(ADD_CONSTANT, 4, 0, 0, RESTORED as i32),
        // Skip the stores and the two instructions after them.
        one(IF_ABOVE, 4, 3, written.len() as i16 + 2, 0),
    ];
    code.extend(written);
    code.extend(always(if sends { XDP_TX } else { XDP_DROP }));
    code.extend(always(XDP_ABORTED));
    code
}

/// Register 6 holds the context, 2 the frame's start, 3 its end.
pub fn wrapper(frame: &[u8], flows: &Flows, maps: &Maps) -> Vec<bpf_insn> {
    let mut code =
        vec![one(MOVE, 6, 1, 0, 0), one(LOAD_U32, 2, 6, DATA, 0), one(LOAD_U32, 3, 6, DATA_END, 0)];
    code.extend(restore_length(frame));
    // The flags of TCP and DNS lie behind the usual bytes in IPv6. These flows keep no counter there.
    let length = if is_v6(frame) && *flows == Flows::Forged { RESTORED + 4 } else { RESTORED };
    let mut restored = restore(&frame[..length]);
    restored.extend(vary(frame, flows, maps.flows));
    code.extend([
        one(MOVE, 4, 2, 0, 0),
        one(ADD_CONSTANT, 4, 0, 0, SHORTEST as i32),
        // Skip the restoring stores and the five instructions of the tail call.
        one(IF_ABOVE, 4, 3, restored.len() as i16 + 5, 0),
    ]);
    code.extend(restored);
    code.extend([
        one(MOVE, 1, 6, 0, 0),
        one(LOAD_MAP, 2, MAP_BY_DESCRIPTOR, 0, maps.chain),
        one(0, 0, 0, 0, 0),
        one(MOVE_CONSTANT, 3, 0, 0, 0),
        one(CALL, 0, 0, 0, TAIL_CALL),
        one(MOVE_CONSTANT, 0, 0, 0, XDP_ABORTED),
        one(EXIT, 0, 0, 0, 0),
    ]);
    code
}

/// Undoes the previous run's change of length. A tunnel changes the frame's start, and a challenge cuts the end off a TCP frame.
fn restore_length(frame: &[u8]) -> Vec<bpf_insn> {
    let mut adjust = vec![one(MOVE, 1, 6, 0, 0), one(MOVE, 2, 4, 0, 0)];
    if is_tcp(frame) {
        adjust.extend([
            one(IF_GREATER_CONSTANT, 4, 0, 3, 0),
            one(MULTIPLY_CONSTANT, 2, 0, 0, -1),
            one(CALL, 0, 0, 0, ADJUST_TAIL),
            one(JUMP, 0, 0, 1, 0),
        ]);
    }
    adjust.extend([
        one(CALL, 0, 0, 0, ADJUST_HEAD),
        one(LOAD_U32, 2, 6, DATA, 0),
        one(LOAD_U32, 3, 6, DATA_END, 0),
    ]);
    let compare = [
        one(MOVE, 4, 3, 0, 0),
        one(SUBTRACT, 4, 2, 0, 0),
        one(SUBTRACT_CONSTANT, 4, 0, 0, frame.len() as i32),
        one(IF_EQUAL_CONSTANT, 4, 0, adjust.len() as i16, 0),
    ];
    compare.into_iter().chain(adjust).collect()
}

fn is_v6(frame: &[u8]) -> bool {
    frame[14] >> 4 == 6
}

fn is_tcp(frame: &[u8]) -> bool {
    frame[if is_v6(frame) { NEXT_HEADER } else { PROTOCOL }] == sluice_plan::protocol::TCP
}

fn restore(start: &[u8]) -> Vec<bpf_insn> {
    let words = start.chunks_exact(4).zip((0..).step_by(4));
    let restored = words.map(|(word, offset)| {
        let word = i32::from_le_bytes([word[0], word[1], word[2], word[3]]);
        one(STORE_CONSTANT_U32, 2, 0, offset, word)
    });
    restored.collect()
}

/// Emits the code that varies the flow. Register 4 holds the frame's number, spread over 32 bits.
fn vary(frame: &[u8], flows: &Flows, table: Option<i32>) -> Vec<bpf_insn> {
    let number = [
        one(LOAD_U32, 4, 2, RESTORED as i16, 0),
        one(ADD_CONSTANT, 4, 0, 0, 1),
        one(STORE_U32, 2, 4, RESTORED as i16, 0),
        one(MULTIPLY_CONSTANT_32, 4, 0, 0, SPREAD),
    ];
    // The challenge takes SYNs with one sequence number for retransmissions.
    let sequence = is_tcp(frame).then(|| one(STORE_U32, 2, 4, SEQUENCE_NUMBER, 0));
    match (flows, table) {
        (Flows::Many, _) => {
            let stores = [one(STORE_U32, 2, 4, SOURCE_ADDRESS, 0), one(STORE_U16, 2, 4, SOURCE_PORT, 0)];
            number.into_iter().chain(stores).collect()
        }
        (Flows::Forged, Some(number)) if is_v6(frame) => {
            let mut code = next_number(number).to_vec();
            code.extend([
                one(STORE_U32, 2, 4, SOURCE_ADDRESS_V6 + 2, 0),
                one(STORE_U16, 2, 4, SOURCE_PORT + 20, 0),
            ]);
            code.extend(is_tcp(frame).then(|| one(STORE_U32, 2, 4, SEQUENCE_NUMBER + 20, 0)));
            code
        }
        (Flows::Forged, Some(number)) => {
            let stores = [
                one(STORE_U16, 2, 4, SOURCE_PORT, 0),
                one(AND_CONSTANT, 4, 0, 0, SPECIAL | !0xffff),
                one(OR_CONSTANT, 4, 0, 0, UNSPECIAL),
                one(STORE_U32, 2, 4, SOURCE_ADDRESS, 0),
            ];
            next_number(number).into_iter().chain(sequence).chain(stores).collect()
        }
        (Flows::Random { keeps_port, .. }, Some(number)) => {
            let mut code = next_random(number);
            code.extend([one(STORE_U32, 2, 4, SOURCE_ADDRESS, 0), one(SHIFT_RIGHT_CONSTANT, 4, 0, 0, 32)]);
            code.extend((!keeps_port).then(|| one(STORE_U16, 2, 4, SOURCE_PORT, 0)));
            code.extend(sequence);
            code
        }
        (Flows::Some(flows), Some(table)) => {
            let words = [(0, SOURCE_ADDRESS), (4, SOURCE_PORT)];
            number.into_iter().chain(look_up(flows.len(), table, &words)).collect()
        }
        (Flows::SomeV6(sources), Some(table)) => {
            let words = [0, 4, 8, 12].map(|word| (word, SOURCE_ADDRESS_V6 + word));
            number.into_iter().chain(look_up(sources.len(), table, &words)).collect()
        }
        _ => Vec::new(),
    }
}

/// Mixes register 4 again, scales it to a table index and copies that flow into the frame. `words` pairs each
/// offset in the table element with its offset in the frame.
fn look_up(flows: usize, table: i32, words: &[(i16, i16)]) -> Vec<bpf_insn> {
    let mut code = vec![
        one(MOVE, 5, 4, 0, 0),
        one(SHIFT_RIGHT_CONSTANT, 5, 0, 0, 15),
        one(XOR, 4, 5, 0, 0),
        one(MULTIPLY_CONSTANT_32, 4, 0, 0, SPREAD),
        one(MULTIPLY_CONSTANT, 4, 0, 0, flows as i32),
        one(SHIFT_RIGHT_CONSTANT, 4, 0, 0, 32),
        one(STORE_U32, 10, 4, -4, 0),
        one(MOVE, 7, 2, 0, 0),
        one(LOAD_MAP, 1, MAP_BY_DESCRIPTOR, 0, table),
        one(0, 0, 0, 0, 0),
        one(MOVE, 2, 10, 0, 0),
        one(ADD_CONSTANT, 2, 0, 0, -4),
        one(CALL, 0, 0, 0, LOOKUP_ELEMENT),
        one(IF_EQUAL_CONSTANT, 0, 0, 2 * words.len() as i16, 0),
    ];
    for (from, to) in words {
        code.extend([one(LOAD_U32, 4, 0, *from, 0), one(STORE_U32, 7, 4, *to, 0)]);
    }
    code
}

fn one(code: u8, destination: u8, source: u8, offset: i16, constant: i32) -> bpf_insn {
    bpf_insn {
        code,
        _bitfield_align_1: [],
        _bitfield_1: bpf_insn::new_bitfield_1(destination, source),
        off: offset,
        imm: constant,
    }
}
