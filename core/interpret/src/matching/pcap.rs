//! Runs the classic BPF of a `pcap` match on the frame, with the meaning that libpcap gives it.

use sluice_policy::pattern::{ClassicInstruction, PcapFilter};

use crate::packet::Packet;

/// The maximum number of headers that one `protochain` skips.
const MAX_ROUNDS: usize = 8;
/// No load can end beyond this offset.
const MAX_END: usize = 0xffff;

// The fields of an opcode.
const CLASS_MASK: u16 = 0x07;
const SOURCE_MASK: u16 = 0xe0;
const OPERATION_MASK: u16 = 0xf0;
/// Set if the operand is the index register instead of the constant.
const INDEX_OPERAND: u16 = 0x08;
/// Set if a copy between the registers writes the accumulator.
const TO_ACCUMULATOR: u16 = 0x80;

// The classes of instructions, in the low three bits of the opcode.
const LOAD: u16 = 0;
const LOAD_INDEX: u16 = 1;
const STORE: u16 = 2;
const STORE_INDEX: u16 = 3;
const ARITHMETIC: u16 = 4;
const JUMP: u16 = 5;
const RETURN: u16 = 6;

// The sources of a load, in the high three bits of the opcode.
const CONSTANT: u16 = 0x00;
const ABSOLUTE: u16 = 0x20;
const INDEXED: u16 = 0x40;
const SCRATCH: u16 = 0x60;
const FRAME_LENGTH: u16 = 0x80;
const IP_HEADER_LENGTH: u16 = 0xa0;

pub fn matches(wanted: &PcapFilter, packet: &Packet) -> bool {
    Machine::new(packet.frame).run(&wanted.instructions).is_some_and(|result| result != 0)
}

/// Returns the end of the furthest load that the filter tries on this frame. It can exceed the frame's length.
pub fn reads_up_to(wanted: &PcapFilter, frame: &[u8]) -> usize {
    let mut machine = Machine::new(frame);
    machine.run(&wanted.instructions);
    machine.furthest
}

#[derive(Default)]
struct Machine<'f> {
    frame: &'f [u8],
    accumulator: u32,
    index: u32,
    scratch: [u32; 16],
    furthest: usize,
}

impl<'f> Machine<'f> {
    fn new(frame: &'f [u8]) -> Machine<'f> {
        Machine { frame, ..Machine::default() }
    }

    /// Returns `None` if a load fails, a divisor is 0, a loop runs too long or the program is malformed.
    fn run(&mut self, program: &[ClassicInstruction]) -> Option<u32> {
        let mut next = 0;
        let mut loop_starts = Vec::new();
        loop {
            let ClassicInstruction(code, if_true, if_false, constant) = *program.get(next)?;
            next += 1;
            let operand = if code & INDEX_OPERAND == 0 { constant } else { self.index };
            match code & CLASS_MASK {
                LOAD => self.accumulator = self.fetch(code, constant)?,
                LOAD_INDEX => self.index = self.fetch(code, constant)?,
                STORE => *self.scratch.get_mut(constant as usize)? = self.accumulator,
                STORE_INDEX => *self.scratch.get_mut(constant as usize)? = self.index,
                ARITHMETIC => self.accumulator = calculate(code, self.accumulator, operand)?,
                // A jump without further bits is unconditional. It leads backwards in the loop of `protochain`.
                JUMP if code == JUMP => {
                    let distance = constant.cast_signed();
                    next = next.checked_add_signed(distance as isize)?;
                    if distance < 0 {
                        let rounds = loop_starts.iter().filter(|start| **start == next).count();
                        if rounds == MAX_ROUNDS {
                            return None;
                        }
                        loop_starts.push(next);
                    }
                }
                JUMP => {
                    let is_true = compare(code, self.accumulator, operand)?;
                    next += usize::from(if is_true { if_true } else { if_false });
                }
                RETURN => return Some(if code == RETURN { constant } else { self.accumulator }),
                // The last class copies one register to the other.
                _ if code & TO_ACCUMULATOR == 0 => self.index = self.accumulator,
                _ => self.accumulator = self.index,
            }
        }
    }

    fn fetch(&mut self, code: u16, constant: u32) -> Option<u32> {
        // Bits 3 and 4 select a size of 4, 2 or 1 bytes.
        let bytes = 4 >> (code >> 3 & 3);
        match code & SOURCE_MASK {
            CONSTANT => Some(constant),
            ABSOLUTE => self.read(constant as usize, bytes),
            INDEXED => self.read((self.index as usize).saturating_add(constant as usize), bytes),
            SCRATCH => self.scratch.get(constant as usize).copied(),
            FRAME_LENGTH => u32::try_from(self.frame.len()).ok(),
            IP_HEADER_LENGTH => Some(4 * (self.read(constant as usize, 1)? & 0x0f)),
            _ => None,
        }
    }

    fn read(&mut self, start: usize, bytes: usize) -> Option<u32> {
        let end = start.saturating_add(bytes);
        self.furthest = self.furthest.max(end);
        if end > MAX_END {
            return None;
        }
        let field = self.frame.get(start..end)?;
        Some(field.iter().fold(0, |number, byte| number << 8 | u32::from(*byte)))
    }
}

fn calculate(code: u16, left: u32, right: u32) -> Option<u32> {
    match code & OPERATION_MASK {
        0x00 => Some(left.wrapping_add(right)),
        0x10 => Some(left.wrapping_sub(right)),
        0x20 => Some(left.wrapping_mul(right)),
        0x30 => left.checked_div(right),
        0x40 => Some(left | right),
        0x50 => Some(left & right),
        0x60 => Some(left.unbounded_shl(right)),
        0x70 => Some(left.unbounded_shr(right)),
        0x80 => Some(left.wrapping_neg()),
        0x90 => left.checked_rem(right),
        0xa0 => Some(left ^ right),
        _ => None,
    }
}

fn compare(code: u16, left: u32, right: u32) -> Option<bool> {
    match code & OPERATION_MASK {
        0x10 => Some(left == right),
        0x20 => Some(left > right),
        0x30 => Some(left >= right),
        0x40 => Some(left & right != 0),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(code: &[(u16, u32)]) -> PcapFilter {
        let instructions =
            code.iter().map(|&(code, constant)| ClassicInstruction(code, 0, 0, constant)).collect();
        PcapFilter { expression: String::new(), instructions }
    }

    #[test]
    fn the_furthest_load_counts_even_if_it_fails() {
        let loads = filter(&[(0x28, 12), (0x20, 30), (0x30, 0), (RETURN, 1)]);
        assert_eq!([60, 20, 10].map(|length| reads_up_to(&loads, &vec![0; length])), [34, 34, 14]);
    }

    #[test]
    fn an_endless_loop_is_no_match() {
        assert_eq!(Machine::new(&[]).run(&filter(&[(JUMP, u32::MAX)]).instructions), None);
    }
}
