//! Emits the start of the fast path, which finds a packet's shape. It accepts only headers that `ebpf/src/parse/` reads as sound.

use std::mem::offset_of;

use sluice_abi::{SAMPLING_MULTIPLIER, Sampling, SharedMap, Stat};

use super::emitter::Emitter;
use super::registers::{CONTEXT, DATA, DATA_END, FRAME, LENGTH, SPARE};
use super::shape::{Fragment, NETWORK, Shape, Transport, protocol};
use super::{compare, standby};
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Condition, Label, Relation::*};
use crate::load::instruction::{FRAME as STACK, op};

const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;
/// The EtherTypes of 802.1Q and 802.1ad.
const TAGS: [u16; 2] = [0x8100, 0x88a8];
const TAG_LENGTH: u32 = 4;
/// The end of the shortest IP header.
const SHORTEST: i16 = NETWORK + 20;
const ACK: u32 = 0x10;
const RST: u8 = 0x04;

/// Defers the packets that a capture or the flow sampler takes, before any rule has counted them.
pub fn defer_observed(emitter: &mut Emitter) -> Option<()> {
    let (symbols, defer) = (emitter.symbols, emitter.exits.defer);
    emitter.code.compute(op::MOV, CONTEXT, Register(1));
    if emitter.stages.captures {
        emitter.code.call_function(symbols.is_captured?);
        emitter.code.jump_if_zero(0, false, defer);
    }
    if emitter.stages.samples {
        let skipped = emitter.code.label();
        emitter.look_up(symbols.map(SharedMap::Statistics), Stat::SamplePool as u32, defer);
        let code = &mut emitter.code;
        code.store(8, STACK, emitter.stack.statistic, Register(0));
        // This is `sluice_abi::sampling_hash`.
        code.load(8, 1, 0, 0);
        code.load_constant(2, SAMPLING_MULTIPLIER);
        code.compute(op::MUL, 2, Register(1));
        code.compute(op::MUL, 2, Register(1));
        code.load_map_value(3, symbols.map(SharedMap::Sampling));
        code.load(8, 3, 3, offset_of!(Sampling, threshold) as i16);
        code.jump_if(Condition(2, AtLeast, Register(3)), skipped);
        emitter.jump_if_test_run(skipped);
        emitter.code.jump(defer);
        emitter.code.bind(skipped);
    }
    Some(())
}

/// Skips one VLAN tag. Returns the labels of IPv4 and IPv6, and falls through for IPv4.
pub fn find_family(emitter: &mut Emitter) -> [(bool, Label); 2] {
    let [v4, v6, tagged] = std::array::from_fn(|_| emitter.code.label());
    let is = |ether_type: u16| Condition(1, Equal, Constant(ether_type.swap_bytes().into()));
    emitter.code.load(4, FRAME, CONTEXT, DATA);
    emitter.code.load(4, LENGTH, CONTEXT, DATA_END);
    emitter.code.compute(op::MOV, SPARE, Constant(0));
    require_bytes(emitter, SHORTEST);
    let code = &mut emitter.code;
    code.load(2, 1, FRAME, NETWORK - 2);
    code.jump_if(is(IPV4), v4);
    code.jump_if(is(IPV6), v6);
    code.jump_if(is(TAGS[0]), tagged);
    code.jump_if(!is(TAGS[1]), emitter.exits.defer);
    code.bind(tagged);
    code.compute(op::MOV, SPARE, Constant(TAG_LENGTH));
    code.compute(op::ADD, FRAME, Constant(TAG_LENGTH));
    require_bytes(emitter, SHORTEST);
    let code = &mut emitter.code;
    code.load(2, 1, FRAME, NETWORK - 2);
    code.jump_if(is(IPV6), v6);
    code.jump_if(!is(IPV4), emitter.exits.defer);
    [(false, v4), (true, v6)]
}

/// Defers a wrong version, and IPv4 options.
pub fn check_version(emitter: &mut Emitter, is_v6: bool) {
    let (mask, value) = if is_v6 { (0xf0, 0x60) } else { (0xff, 0x45) };
    require(emitter, NETWORK, &[mask], &[value], emitter.exits.defer);
}

/// Falls through for a packet of the shape. Jumps to `other` for another shape, and defers a packet with wrong lengths.
pub fn check_shape(emitter: &mut Emitter, shape: Shape, other: Label) {
    if shape.is_v6 {
        identify_v6(emitter, shape, other);
    } else {
        identify_v4(emitter, shape, other);
    }
    check_lengths(emitter, shape);
    if shape.transport == Transport::Tcp && emitter.stages.defers_control_replies {
        defer_control_replies(emitter, shape);
    }
    if shape.transport == Transport::Tcp && emitter.stages.has_standby {
        let other = emitter.code.label();
        require(emitter, shape.transport() + 13, &[RST], &[RST], other);
        standby::defer_reset(emitter, other);
        emitter.code.bind(other);
    }
}

fn identify_v4(emitter: &mut Emitter, shape: Shape, other: Label) {
    let (mask, protocol) = shape.only_protocol().map_or((0, 0), |protocol| (0xff, protocol));
    match shape.fragment {
        Fragment::Whole => require(emitter, NETWORK + 6, &[0x3f, 0xff, 0, mask], &[0, 0, 0, protocol], other),
        Fragment::First => {
            require(emitter, NETWORK + 6, &[0x3f, 0xff, 0, mask], &[0x20, 0, 0, protocol], other)
        }
        Fragment::Later => require_any_bit(emitter, NETWORK + 6, [0x1f, 0xfe], other),
    }
}

fn identify_v6(emitter: &mut Emitter, shape: Shape, other: Label) {
    if shape.has_fragment_header() {
        require(emitter, NETWORK + 6, &[0xff], &[protocol::FRAGMENT], other);
        require_bytes(emitter, shape.transport());
    }
    if let Some(protocol) = shape.only_protocol() {
        require(emitter, shape.protocol().offset, &[0xff], &[protocol], other);
    }
    match shape.fragment {
        Fragment::Whole => {}
        Fragment::First => require(emitter, shape.network_end() + 2, &[0xff, 0xf9], &[0, 1], other),
        Fragment::Later => require_any_bit(emitter, shape.network_end() + 2, [0xff, 0xf0], other),
    }
}

/// Defers unless the transport header fits the IP packet, and the IP packet fits the frame's first buffer.
fn check_lengths(emitter: &mut Emitter, shape: Shape) {
    if shape.headers() > SHORTEST {
        require_bytes(emitter, shape.headers());
    }
    let (code, defer, (length, counted_from)) = (&mut emitter.code, emitter.exits.defer, shape.length());
    code.compute(op::SUB, LENGTH, Register(FRAME));
    code.load_big_endian(length.bytes, 1, FRAME, length.offset);
    code.compute(op::ADD, 1, Constant(counted_from as u32));
    code.jump_if(Condition(1, Above, Register(LENGTH)), defer);
    if shape.is_ordinary() {
        if shape.transport == Transport::Tcp {
            compare::tcp_header_length(code, 2, shape);
        } else {
            code.load_big_endian(2, 2, FRAME, shape.transport() + 4);
        }
        code.compute(op::ADD, 2, Constant(shape.transport() as u32));
        code.jump_if(Condition(2, Below, Constant(shape.headers() as u32)), defer);
        code.jump_if(Condition(2, Above, Register(1)), defer);
    } else {
        code.jump_if(Condition(1, Below, Constant(shape.headers() as u32)), defer);
    }
    code.compute(op::ADD, LENGTH, Register(SPARE));
}

/// Defers ACKs from a port that a control peer may have, for the failsafe to look at.
fn defer_control_replies(emitter: &mut Emitter, shape: Shape) {
    let code = &mut emitter.code;
    code.load_map_value(1, emitter.symbols.map(SharedMap::PeerPorts));
    code.load(8, 1, 1, 0);
    code.load(1, 2, FRAME, shape.source_port().offset + 1);
    code.compute32(op::AND, 2, Constant(63));
    code.compute(op::RSH, 1, Register(2));
    code.compute32(op::LSH, 1, Constant(ACK.ilog2()));
    code.load(1, 2, FRAME, shape.transport() + 13);
    code.compute32(op::AND, 1, Register(2));
    code.compute32(op::AND, 1, Constant(ACK));
    code.jump_if(Condition(1, NotEqual, Constant(0)), emitter.exits.defer);
}

fn require(emitter: &mut Emitter, offset: i16, mask: &[u8], value: &[u8], fail: Label) {
    let holds = compare::masked(&mut emitter.code, FRAME, offset, mask, value, fail);
    emitter.code.jump_if(!holds, fail);
}

fn require_any_bit(emitter: &mut Emitter, offset: i16, mask: [u8; 2], fail: Label) {
    let has_none = compare::masked(&mut emitter.code, FRAME, offset, &mask, &[0, 0], fail);
    emitter.code.jump_if(has_none, fail);
}

fn require_bytes(emitter: &mut Emitter, bytes: i16) {
    emitter.code.address(1, FRAME, bytes.into());
    emitter.code.jump_if(Condition(1, Above, Register(LENGTH)), emitter.exits.defer);
}
