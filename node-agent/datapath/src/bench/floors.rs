//! Builds the least that a defence must do. These programs know only IPv4, and have no counters, exemptions or budgets.

use std::os::fd::{AsRawFd, OwnedFd};

use super::kernel::{load, new_array};
use crate::load::LoadError;
use crate::load::assembler::Operand::{Constant, Register};
use crate::load::assembler::{Assembler, Condition, Label, Relation::*};
use crate::load::instruction::op;
use crate::test_run::XdpAction;

/// The registers of the frame's start, of both addresses and of both ports.
const FRAME: u8 = 6;
const ADDRESSES: u8 = 7;
const PORTS: u8 = 8;
const IP: i16 = 14;
const TCP: i16 = IP + 20;
const KNOWN_FLOWS: u32 = 1 << 15;
const KEY: u64 = sluice_abi::SAMPLING_MULTIPLIER;
const RAW_SYN_COOKIE: i32 = 204;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Floor {
    /// Passes a packet after a look at its headers.
    Pass,
    /// Drops a packet whose flow is not in a table of 128 KiB.
    Drop,
    /// Answers such a packet with a SipHash-1-3 of its flow.
    Challenge,
    /// Answers it with the kernel's SYN cookie, as a SYN proxy in XDP does.
    KernelCookie,
}

impl Floor {
    pub(super) fn load(self) -> Result<OwnedFd, LoadError> {
        let size = 4 * KNOWN_FLOWS as usize;
        let (table, mut code) = (new_array("known", &vec![0; size], size)?, Assembler::default());
        let pass = code.label();
        check_headers(&mut code, pass);
        if self == Floor::Pass {
            code.jump(pass);
        }
        look_up_flow(&mut code, &table, pass);
        match self {
            Floor::Pass | Floor::Drop => code.exit(Constant(XdpAction::Drop as u32)),
            Floor::Challenge => sip_hash(&mut code),
            Floor::KernelCookie => {
                code.address(1, FRAME, IP.into());
                code.address(2, FRAME, TCP.into());
                code.compute(op::MOV, 3, Constant(40));
                code.call_helper(RAW_SYN_COOKIE);
                code.jump_on(op::JSLT, 0, Constant(0), pass);
            }
        }
        reply(&mut code);
        code.bind(pass);
        code.exit(Constant(XdpAction::Pass as u32));
        let code = code.finish().ok_or_else(|| LoadError::Object("a label is not bound".into()))?;
        load(&Vec::from_iter(code.into_iter().map(Into::into)))
    }
}

/// The helper rejects a SYN without all of its options, and those of Linux take 20 bytes.
fn check_headers(code: &mut Assembler, pass: Label) {
    code.load(4, FRAME, 1, 0);
    code.load(4, 2, 1, 4);
    code.address(1, FRAME, i32::from(TCP) + 40);
    code.jump_if(Condition(1, Above, Register(2)), pass);
    for (bytes, offset, value) in [(2, IP - 2, 8), (1, IP, 0x45)] {
        code.load(bytes, 1, FRAME, offset);
        code.jump_if(Condition(1, NotEqual, Constant(value)), pass);
    }
}

fn look_up_flow(code: &mut Assembler, table: &OwnedFd, known: Label) {
    code.load(8, ADDRESSES, FRAME, IP + 12);
    code.load(4, PORTS, FRAME, TCP);
    code.load_constant(2, KEY);
    code.compute(op::MOV, 1, Register(ADDRESSES));
    for (operation, register) in [(op::MUL, 2), (op::XOR, PORTS), (op::MUL, 2)] {
        code.compute(operation, 1, Register(register));
    }
    code.compute32(op::MOV, 2, Register(1));
    code.compute(op::RSH, 1, Constant(64 - KNOWN_FLOWS.ilog2()));
    code.compute(op::LSH, 1, Constant(2));
    code.load_map_value(3, table.as_raw_fd());
    code.compute(op::ADD, 3, Register(1));
    code.load(4, 3, 3, 0);
    code.jump_if(Condition(2, Equal, Register(3)), known);
}

/// Keeps the state in registers 0 to 3, and leaves the hash in register 0.
fn sip_hash(code: &mut Assembler) {
    let round = |code: &mut Assembler| {
        for (step, (sum, other, bits)) in
            [(0, 1, 13), (2, 3, 16), (0, 3, 21), (2, 1, 17)].into_iter().enumerate()
        {
            code.compute(op::ADD, sum, Register(other));
            rotate(code, other, bits);
            code.compute(op::XOR, other, Register(sum));
            if step % 3 == 0 {
                rotate(code, sum, 32);
            }
        }
    };
    (0..4).for_each(|register| code.load_constant(register, KEY << register));
    for word in [ADDRESSES, PORTS] {
        code.compute(op::XOR, 3, Register(word));
        round(code);
        code.compute(op::XOR, 0, Register(word));
    }
    code.compute(op::XOR, 2, Constant(0xff));
    (0..3).for_each(|_| round(code));
    (1..4).for_each(|register| code.compute(op::XOR, 0, Register(register)));
}

fn rotate(code: &mut Assembler, register: u8, bits: u32) {
    code.compute(op::MOV, 4, Register(register));
    code.compute(op::RSH, 4, Constant(64 - bits));
    code.compute(op::LSH, register, Constant(bits));
    code.compute(op::OR, register, Register(4));
}

/// Turns the frame into an ACK of the number in register 0. It sums the new fields, but does not shorten the frame.
fn reply(code: &mut Assembler) {
    for (bytes, one, other) in [(4, 0, 6), (2, 4, 10), (4, IP + 12, IP + 16), (2, TCP, TCP + 2)] {
        code.load(bytes, 1, FRAME, one);
        code.load(bytes, 2, FRAME, other);
        code.store(bytes, FRAME, one, Register(2));
        code.store(bytes, FRAME, other, Register(1));
    }
    for (offset, value) in [(4, Constant(0)), (8, Register(0)), (12, Constant(0x1050))] {
        code.store(4, FRAME, TCP + offset, value);
    }
    [ADDRESSES, PORTS].into_iter().for_each(|word| code.compute(op::ADD, 0, Register(word)));
    for _ in 0..4 {
        code.compute(op::MOV, 1, Register(0));
        code.compute(op::RSH, 1, Constant(16));
        code.compute(op::AND, 0, Constant(0xffff));
        code.compute(op::ADD, 0, Register(1));
    }
    code.compute(op::XOR, 0, Constant(0xffff));
    code.store(4, FRAME, TCP + 16, Register(0));
    code.exit(Constant(XdpAction::Tx as u32));
}
