//! Assembles the benchmark's helper programs.
//!
//! They are not compiled, because a compiler would add to the overhead that is subtracted from every measurement.

use std::os::fd::{AsRawFd, BorrowedFd, RawFd};

use sluice_plan::protocol::{TCP, UDP};

use super::flows::{Flows, RESTORED, SHORTEST};
use crate::load::assembler::Operand::{self, Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::instruction::{FRAME as STACK, argument, op};
use crate::test_run::XdpAction;

const ADJUST_HEAD: i32 = 44;
const ADJUST_TAIL: i32 = 65;
const TAIL_CALL: i32 = 12;

const CONTEXT: u8 = 6;
const FRAME: u8 = 7;
/// The frame's number, or a hash of it.
const NUMBER: u8 = 4;
const SUM: u8 = 3;
const SPARE: u8 = 5;

/// Offsets in an untagged Ethernet frame without IPv4 options.
const IDENTIFICATION: i16 = 14 + 4;
const SOURCE: i16 = 14 + 12;
const SOURCE_V6: i16 = 14 + 8;
const SOURCE_PORT: i16 = 14 + 20;
/// No program changes the bytes behind these.
const LONGEST_HEADERS: usize = 160;
/// IPv6 extension headers that may have eight bytes: a fragment header and destination options.
const SHORT_EXTENSIONS: [u8; 2] = [44, 60];
const VLAN_TAG: [u8; 2] = [0x81, 0x00];
/// Offsets in the TCP header.
const SEQUENCE: i16 = 4;
const ACKNOWLEDGMENT: i16 = 8;
const FLAGS: i16 = 13;
const URGENT: i16 = 18;
const ACK: u8 = 0x10;
/// These masks force the first byte of an address into 64 to 95. No special-purpose IPv4 address begins with such a byte.
const UNICAST_MASK: u32 = 0xffff_ff1f;
const UNICAST_BITS: u32 = 0x40;
/// Odd, so that the product visits every number (2^32 divided by the golden ratio).
const SPREAD: u32 = 0x9e37_79b1;

pub fn always(action: XdpAction) -> Assembler {
    let mut code = Assembler::default();
    code.exit(Constant(action as u32));
    code
}

/// Makes room for an IPv4 header and transmits the frame.
pub fn grow() -> Assembler {
    let mut code = Assembler::default();
    code.compute(op::MOV, argument::SECOND, Constant((-20i32).cast_unsigned()));
    code.call_helper(ADJUST_HEAD);
    code.exit(Constant(XdpAction::Tx as u32));
    code
}

/// Drops IPv4 packets whose source is in an LPM trie. The trie's keys are a prefix length and an address.
pub fn trie(map: BorrowedFd<'_>) -> Assembler {
    with_frame(XdpAction::Pass, |code, pass| {
        require_bytes(code, SOURCE_PORT as usize, pass);
        code.load(4, SPARE, FRAME, SOURCE);
        code.store(4, STACK, -4, Register(SPARE));
        code.store(4, STACK, -8, Constant(32));
        code.load_map(argument::FIRST, map.as_raw_fd());
        code.look_up(-8, pass);
        code.exit(Constant(XdpAction::Drop as u32));
    })
}

/// Writes the frame with another source each time. The map `number` counts the frames.
pub fn generator(frame: &[u8], number: BorrowedFd<'_>, sends: bool) -> Assembler {
    with_frame(XdpAction::Aborted, |code, abort| {
        require_bytes(code, RESTORED, abort);
        restore(code, &frame[..RESTORED]);
        next_number(code, number.as_raw_fd());
        code.compute(op::RSH, NUMBER, Constant(16));
        make_unicast(code);
        code.store(2, FRAME, SOURCE, Register(NUMBER));
        code.store(2, FRAME, SOURCE_PORT, Register(NUMBER));
        // A number and its complement add nothing to the header's checksum.
        code.compute(op::XOR, NUMBER, Constant(0xffff));
        code.store(2, FRAME, SOURCE + 2, Register(NUMBER));
        code.exit(Constant(if sends { XdpAction::Tx } else { XdpAction::Drop } as u32));
    })
}

/// Restores the frame, varies its flow with the map `table`, and jumps to the program in the map `chain`.
pub fn wrapper(frame: &[u8], flows: &Flows, chain: RawFd, table: RawFd) -> Assembler {
    // The flags of TCP and DNS lie behind the usual bytes in IPv6. These flows keep no counter there.
    let length = match flows {
        Flows::Valid | Flows::Chosen { .. } => frame.len().min(LONGEST_HEADERS),
        Flows::Forged if is_v6(frame) => RESTORED + 4,
        _ => RESTORED,
    };
    with_frame(XdpAction::Aborted, |code, abort| {
        restore_length(code, frame);
        require_bytes(code, length.max(SHORTEST), abort);
        restore(code, &frame[..length]);
        vary(code, frame, flows, table);
        code.compute(op::MOV, argument::FIRST, Register(CONTEXT));
        code.load_map(argument::SECOND, chain);
        code.compute(op::MOV, argument::THIRD, Constant(0));
        code.call_helper(TAIL_CALL);
    })
}

/// Returns a program that ends with `action` if `body` falls through or jumps to the label.
fn with_frame(action: XdpAction, body: impl FnOnce(&mut Assembler, Label)) -> Assembler {
    let mut code = Assembler::default();
    let end = code.label();
    code.compute(op::MOV, CONTEXT, Register(argument::FIRST));
    load_frame(&mut code);
    body(&mut code, end);
    code.bind(end);
    code.exit(Constant(action as u32));
    code
}

/// Leaves the frame's end in [`SPARE`].
fn load_frame(code: &mut Assembler) {
    code.load(4, FRAME, CONTEXT, 0);
    code.load(4, SPARE, CONTEXT, 4);
}

fn require_bytes(code: &mut Assembler, bytes: usize, fail: Label) {
    code.address(NUMBER, FRAME, bytes as i32);
    code.jump_if(Condition(NUMBER, Above, Register(SPARE)), fail);
}

/// Undoes the previous run's change of length. A tunnel changes the frame's start, and a challenge cuts the end off a TCP frame.
fn restore_length(code: &mut Assembler, frame: &[u8]) {
    let grown = code.label();
    let adjusted = code.label();
    let done = code.label();
    let excess = argument::SECOND;
    code.compute(op::MOV, excess, Register(SPARE));
    code.compute(op::SUB, excess, Register(FRAME));
    code.compute(op::SUB, excess, Constant(frame.len() as u32));
    code.jump_if_zero(excess, done);
    code.compute(op::MOV, argument::FIRST, Register(CONTEXT));
    if is_tcp(frame) {
        code.jump_on(op::JSGT, excess, Constant(0), grown);
        // The constant is sign-extended to -1, so this negates the excess.
        code.compute(op::MUL, excess, Constant(u32::MAX));
        code.call_helper(ADJUST_TAIL);
        code.jump(adjusted);
    }
    code.bind(grown);
    code.call_helper(ADJUST_HEAD);
    code.bind(adjusted);
    load_frame(code);
    code.bind(done);
}

/// Returns the offset of the IP header.
fn network(frame: &[u8]) -> usize {
    let tags = frame[12..].chunks(4).take_while(|word| word.starts_with(&VLAN_TAG)).count();
    14 + 4 * tags
}

fn is_v6(frame: &[u8]) -> bool {
    frame[network(frame)] >> 4 == 6
}

/// Returns the protocol and the offset of the transport header. Each extension header must have eight bytes.
fn transport(frame: &[u8]) -> (u8, usize) {
    let network = network(frame);
    if !is_v6(frame) {
        return (frame[network + 9], network + usize::from(frame[network] & 0x0f) * 4);
    }
    let mut protocol = frame[network + 6];
    let mut offset = network + 40;
    while SHORT_EXTENSIONS.contains(&protocol) {
        protocol = frame[offset];
        offset += 8;
    }
    (protocol, offset)
}

fn is_tcp(frame: &[u8]) -> bool {
    let (protocol, _) = transport(frame);
    protocol == TCP
}

/// Writes these bytes to the start of the frame. Their number must be even.
fn restore(code: &mut Assembler, start: &[u8]) {
    for (word, offset) in start.chunks(4).zip((0..).step_by(4)) {
        let value = word.iter().rfold(0, |value, byte| value << 8 | u32::from(*byte));
        code.store(word.len(), FRAME, offset, Constant(value));
    }
}

/// Increments a counter in memory, and leaves the count in [`NUMBER`].
fn count(code: &mut Assembler, bytes: usize, base: u8, offset: i16) {
    code.load(bytes, NUMBER, base, offset);
    code.compute(op::ADD, NUMBER, Constant(1));
    code.store(bytes, base, offset, Register(NUMBER));
}

/// Counts the frame in a map, and spreads the count over 32 bits.
fn next_number(code: &mut Assembler, map: RawFd) {
    code.load_map_value(SPARE, map);
    count(code, 4, SPARE, 0);
    code.compute32(op::MUL, NUMBER, Constant(SPREAD));
}

/// Counts the frame in a map, and hashes the count.
fn next_random(code: &mut Assembler, map: RawFd, rounds: usize) {
    code.load_map_value(SPARE, map);
    count(code, 8, SPARE, 0);
    hash_number(code, rounds);
}

fn hash_number(code: &mut Assembler, rounds: usize) {
    code.load_constant(SUM, 0x9e37_79b1_7f4a_7c15);
    for _ in 0..rounds {
        code.compute(op::MUL, NUMBER, Register(SUM));
        xor_shifted(code, 32);
    }
}

fn xor_shifted(code: &mut Assembler, bits: u32) {
    code.compute(op::MOV, SPARE, Register(NUMBER));
    code.compute(op::RSH, SPARE, Constant(bits));
    code.compute(op::XOR, NUMBER, Register(SPARE));
}

fn make_unicast(code: &mut Assembler) {
    code.compute(op::AND, NUMBER, Constant(UNICAST_MASK));
    code.compute(op::OR, NUMBER, Constant(UNICAST_BITS));
}

/// Emits the code that gives each run its flow.
fn vary(code: &mut Assembler, frame: &[u8], flows: &Flows, table: RawFd) {
    const VALUE: Operand = Register(NUMBER);
    let (source, port) = if is_v6(frame) { (SOURCE_V6 + 2, SOURCE_PORT + 20) } else { (SOURCE, SOURCE_PORT) };
    // The challenge treats SYNs with the same sequence number as retransmissions.
    let vary_sequence = |code: &mut Assembler| {
        if is_tcp(frame) {
            code.store(4, FRAME, port + SEQUENCE, VALUE);
        }
    };
    if matches!(flows, Flows::Many | Flows::Some(_) | Flows::SomeV6(_)) {
        count(code, 4, FRAME, RESTORED as i16);
        code.compute32(op::MUL, NUMBER, Constant(SPREAD));
    }
    match flows {
        Flows::One => {}
        Flows::Many => {
            code.store(4, FRAME, source, VALUE);
            code.store(2, FRAME, port, VALUE);
        }
        Flows::Forged => {
            next_number(code, table);
            vary_sequence(code);
            code.store(2, FRAME, port, VALUE);
            if !is_v6(frame) {
                make_unicast(code);
            }
            code.store(4, FRAME, source, VALUE);
        }
        Flows::Random { keeps_port, .. } => {
            next_random(code, table, 3);
            code.store(4, FRAME, source, VALUE);
            code.compute(op::RSH, NUMBER, Constant(32));
            if !keeps_port {
                code.store(2, FRAME, port, VALUE);
            }
            vary_sequence(code);
        }
        Flows::Valid => vary_with_checksums(code, frame, table, source, port),
        Flows::Chosen { source_bytes, keeps_port, is_repeated } => {
            code.load_map_value(SPARE, table);
            count(code, 8, SPARE, 0);
            code.compute(op::RSH, NUMBER, Constant(u32::from(*is_repeated)));
            hash_number(code, 2);
            vary_chosen(code, frame, *source_bytes, *keeps_port);
        }
        Flows::Some(flows) => copy_flow(code, flows.len(), table, [source, port]),
        Flows::SomeV6(sources) => {
            copy_flow(code, sources.len(), table, [0, 4, 8, 12].map(|word| SOURCE_V6 + word))
        }
    }
}

fn vary_chosen(code: &mut Assembler, frame: &[u8], source_bytes: usize, keeps_port: bool) {
    let source_end = network(frame) + if is_v6(frame) { 14 } else { 16 };
    let (protocol, transport) = transport(frame);
    if source_bytes == 4 {
        make_unicast(code);
    }
    if source_bytes > 0 {
        code.store(source_bytes, FRAME, (source_end - source_bytes) as i16, Register(NUMBER));
    }
    code.compute(op::RSH, NUMBER, Constant(32));
    if matches!(protocol, TCP | UDP) && !keeps_port {
        code.store(2, FRAME, transport as i16, Register(NUMBER));
    }
    if is_tcp(frame) {
        code.store(4, FRAME, transport as i16 + SEQUENCE, Register(NUMBER));
    }
}

/// Unused fields get the complement of the new values, so the frame's checksums stay valid.
fn vary_with_checksums(code: &mut Assembler, frame: &[u8], table: RawFd, source: i16, port: i16) {
    let cancel_sum = |code: &mut Assembler, field| {
        code.compute(op::MOV, argument::FIRST, Register(SUM));
        // Fold the sum to 16 bits, as the Internet checksum does.
        for _ in 0..3 {
            code.compute(op::MOV, SPARE, Register(argument::FIRST));
            code.compute(op::RSH, SPARE, Constant(16));
            code.compute(op::AND, argument::FIRST, Constant(0xffff));
            code.compute(op::ADD, argument::FIRST, Register(SPARE));
        }
        code.compute(op::XOR, argument::FIRST, Constant(0xffff));
        code.store(2, FRAME, field, Register(argument::FIRST));
    };
    next_random(code, table, 2);
    make_unicast(code);
    code.store(4, FRAME, source, Register(NUMBER));
    code.compute32(op::MOV, SUM, Register(NUMBER));
    if !is_v6(frame) {
        cancel_sum(code, IDENTIFICATION);
    }
    code.compute(op::RSH, NUMBER, Constant(32));
    // The low half is the source port. In TCP, both halves are also the sequence number and any acknowledgment number.
    let store_and_sum = |code: &mut Assembler, field: i16| {
        code.store(4, FRAME, port + field, Register(NUMBER));
        code.compute(op::ADD, SUM, Register(NUMBER));
    };
    if is_tcp(frame) {
        store_and_sum(code, SEQUENCE);
        if frame[(port + FLAGS) as usize] & ACK != 0 {
            store_and_sum(code, ACKNOWLEDGMENT);
        }
    }
    code.compute(op::AND, NUMBER, Constant(0xffff));
    code.store(2, FRAME, port, Register(NUMBER));
    code.compute(op::ADD, SUM, Register(NUMBER));
    if is_tcp(frame) {
        cancel_sum(code, port + URGENT);
    }
}

/// Scales a hash of the frame's number to an index, and copies the words of that element to these offsets of the frame.
fn copy_flow<const WORDS: usize>(code: &mut Assembler, flows: usize, table: RawFd, offsets: [i16; WORDS]) {
    let missing = code.label();
    xor_shifted(code, 15);
    code.compute32(op::MUL, NUMBER, Constant(SPREAD));
    code.compute(op::MUL, NUMBER, Constant(flows as u32));
    code.compute(op::RSH, NUMBER, Constant(32));
    code.store(4, STACK, -4, Register(NUMBER));
    code.load_map(argument::FIRST, table);
    code.look_up(-4, missing);
    for (from, to) in (0..).step_by(4).zip(offsets) {
        code.load(4, NUMBER, argument::RESULT, from);
        code.store(4, FRAME, to, Register(NUMBER));
    }
    code.bind(missing);
}
