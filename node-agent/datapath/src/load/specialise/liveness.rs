//! Liveness analysis that finds the instructions whose results or side effects are needed.

use crate::load::instruction::{Code, FRAME, Registers, SLOT, class};

/// Marks each reachable instruction that has a side effect, or whose result a needed instruction reads.
pub fn needed(code: &Code, reached: &[bool]) -> Vec<bool> {
    let spills = Spills::of(code, reached);
    let read = live_after(code, reached, &spills);
    let mut needed: Vec<_> =
        (0..code.0.len()).map(|place| reached[place] && spills.is_needed(code, place, read[place])).collect();
    for place in 0..code.0.len() {
        if needed[place] && code.slots(place) == 2 {
            needed[place + 1] = true;
        }
    }
    needed
}

/// The live registers and spilled words: those that are read after an instruction before they are
/// overwritten.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Read {
    registers: Registers,
    /// Bit `n` is the word that begins `8 * (n + 1)` bytes below the frame's end.
    words: u64,
}

fn live_after(code: &Code, reached: &[bool], spills: &Spills) -> Vec<Read> {
    let mut after = vec![Read::default(); code.0.len()];
    loop {
        let mut settled = true;
        // Iterate backwards, so that a program without loops converges in one pass.
        for place in (0..code.0.len()).rev().filter(|place| reached[*place]) {
            let next = code.falls_through(place).then_some(place + code.slots(place));
            // A call already counts as reading its arguments, so do not follow it.
            let target = code.target(place).filter(|_| !code.calls(place));
            let mut read = Read::default();
            for next in next.into_iter().chain(target).filter(|next| *next < code.0.len()) {
                let before = spills.before(code, next, after[next]);
                read.registers |= before.registers;
                read.words |= before.words;
            }
            settled &= after[place] == read;
            after[place] = read;
        }
        if settled {
            return after;
        }
    }
}

/// Identifies register spills: stack words below the lowest address that their function takes.
struct Spills {
    /// For each instruction, the depth in bytes of the lowest stack address that its function takes.
    addressed: Vec<i32>,
}

impl Spills {
    fn of(code: &Code, reached: &[bool]) -> Spills {
        let mut entries: Vec<usize> = vec![0, code.0.len()];
        entries.extend(
            (0..code.0.len()).filter(|place| code.calls(*place)).filter_map(|place| code.target(place)),
        );
        entries.sort_unstable();
        let mut addressed = vec![0; code.0.len()];
        for function in entries.windows(2) {
            let places = function[0]..function[1];
            let addresses = places.clone().filter(|place| reached[*place]).map(|place| address(code, place));
            let lowest = addresses.max().unwrap_or(0);
            addressed[places].fill(lowest);
        }
        Spills { addressed }
    }

    /// Returns the spilled word that an instruction reads or writes.
    fn word(&self, code: &Code, place: usize) -> Option<u32> {
        let one = code.0[place];
        let is_frame = if one.class() == class::LDX { one.src } else { one.dst } == FRAME;
        let depth = -i32::from(one.off);
        let is_spill =
            one.is_word() && is_frame && depth % SLOT == 0 && depth >= self.addressed[place] + SLOT;
        is_spill.then(|| (depth / SLOT - 1) as u32).filter(|word| *word < u64::BITS)
    }

    fn is_needed(&self, code: &Code, place: usize, read: Read) -> bool {
        let one = code.0[place];
        match self.word(code, place) {
            Some(word) if one.class() != class::LDX => read.words >> word & 1 == 1,
            _ => one.has_effects() || one.is_jump() || one.writes() & read.registers != 0,
        }
    }

    /// Computes the live set before an instruction from the live set after it.
    fn before(&self, code: &Code, place: usize, after: Read) -> Read {
        if !self.is_needed(code, place, after) {
            return after;
        }
        let one = code.0[place];
        let registers = after.registers & !one.writes() | one.reads();
        let words = match self.word(code, place) {
            Some(word) if one.class() == class::LDX => after.words | 1 << word,
            Some(word) => after.words & !(1 << word),
            // Conservatively assume that any other stack access reads every word.
            None if one.touches_frame() => u64::MAX,
            None => after.words,
        };
        Read { registers, words }
    }
}

/// Returns the depth of the stack address that an instruction takes, or the whole frame's size if the depth
/// is unknown.
fn address(code: &Code, place: usize) -> i32 {
    const FRAME_SIZE: i32 = 512;
    let one = code.0[place];
    if one.copies(FRAME) {
        // The compiler adds the offset in the next instruction.
        return match code.0.get(place + 1) {
            Some(next) if next.adds_constant() && next.dst == one.dst && next.imm < 0 => -next.imm,
            _ => FRAME_SIZE,
        };
    }
    // The frame pointer escapes if it is used as an operand or stored.
    let is_operand = one.operand() == Some(FRAME.into()) || (one.class() == class::STX && one.src == FRAME);
    if is_operand { FRAME_SIZE } else { 0 }
}
