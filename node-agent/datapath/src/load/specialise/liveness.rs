//! Liveness analysis that finds the instructions whose results or side effects are needed.

use crate::load::instruction::{Code, FRAME, Registers, SLOT, class};

/// Marks each reachable instruction that has a side effect, or whose result a needed instruction reads.
pub fn needed(code: &Code, reached: &[bool]) -> Vec<bool> {
    let spills = Spills::of(code, reached);
    let live = live_after(code, reached, &spills);
    let mut needed: Vec<_> = (0..code.0.len())
        .map(|position| reached[position] && spills.is_needed(code, position, live[position]))
        .collect();
    for position in 0..code.0.len() {
        if needed[position] && code.0[position].is_wide() {
            needed[position + 1] = true;
        }
    }
    needed
}

/// The live registers and spilled words: those that are read after an instruction before they are
/// overwritten.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Live {
    registers: Registers,
    /// Bit `n` is the word that begins `8 * (n + 1)` bytes below the frame's end.
    words: u64,
}

/// Returns the live registers and words after each instruction.
fn live_after(code: &Code, reached: &[bool], spills: &Spills) -> Vec<Live> {
    let mut after = vec![Live::default(); code.0.len()];
    loop {
        let mut settled = true;
        // Iterate backwards, so that a program without loops converges in one pass.
        for position in (0..code.0.len()).rev().filter(|position| reached[*position]) {
            let next =
                if code.falls_through(position) { Some(position + code.slots(position)) } else { None };
            // A call already counts as reading its arguments, so do not follow it.
            let target = if code.targets_function(position) { None } else { code.target(position) };
            let mut live = Live::default();
            for next in next.into_iter().chain(target).filter(|next| *next < code.0.len()) {
                let before = spills.before(code, next, after[next]);
                live.registers |= before.registers;
                live.words |= before.words;
            }
            if after[position] != live {
                after[position] = live;
                settled = false;
            }
        }
        if settled {
            return after;
        }
    }
}

/// Identifies register spills: stack words below the lowest address that their function takes.
struct Spills {
    /// For each instruction, the depth in bytes of the lowest stack address that its function takes.
    address_depths: Vec<i32>,
}

impl Spills {
    fn of(code: &Code, reached: &[bool]) -> Spills {
        let mut function_starts: Vec<usize> = vec![0, code.0.len()];
        function_starts.extend(
            (0..code.0.len())
                .filter(|position| code.targets_function(*position))
                .filter_map(|position| code.target(position)),
        );
        function_starts.sort_unstable();
        let mut address_depths = vec![0; code.0.len()];
        for &[start, end] in function_starts.array_windows() {
            let positions = start..end;
            let addresses = positions
                .clone()
                .filter(|position| reached[*position])
                .map(|position| address_depth(code, position));
            let lowest = addresses.max().unwrap_or(0);
            address_depths[positions].fill(lowest);
        }
        Spills { address_depths }
    }

    /// Returns the spilled word that an instruction reads or writes.
    fn word(&self, code: &Code, position: usize) -> Option<u32> {
        let instruction = code.0[position];
        let base = if instruction.class() == class::LDX { instruction.src } else { instruction.dst };
        let depth = -i32::from(instruction.off);
        let is_spill = instruction.is_word()
            && base == FRAME
            && depth % SLOT == 0
            && depth >= self.address_depths[position] + SLOT;
        if !is_spill {
            return None;
        }
        let word = (depth / SLOT - 1) as u32;
        if word < u64::BITS { Some(word) } else { None }
    }

    fn is_needed(&self, code: &Code, position: usize, live: Live) -> bool {
        let instruction = code.0[position];
        match self.word(code, position) {
            Some(word) if instruction.class() != class::LDX => live.words >> word & 1 == 1,
            _ => {
                instruction.has_effects()
                    || instruction.is_jump()
                    || instruction.writes() & live.registers != 0
            }
        }
    }

    /// Computes the live set before an instruction from the live set after it.
    fn before(&self, code: &Code, position: usize, after: Live) -> Live {
        if !self.is_needed(code, position, after) {
            return after;
        }
        let instruction = code.0[position];
        let registers = after.registers & !instruction.writes() | instruction.reads();
        let words = match self.word(code, position) {
            Some(word) if instruction.class() == class::LDX => after.words | 1 << word,
            Some(word) => after.words & !(1 << word),
            // Conservatively assume that any other stack access reads every word.
            None if instruction.touches_frame() => u64::MAX,
            None => after.words,
        };
        Live { registers, words }
    }
}

/// Returns the depth of the stack address that an instruction takes, or the whole frame's size if the depth
/// is unknown.
fn address_depth(code: &Code, position: usize) -> i32 {
    const FRAME_SIZE: i32 = 512;
    let instruction = code.0[position];
    if instruction.copies(FRAME) {
        // The compiler adds the offset in the next instruction.
        return match code.0.get(position + 1) {
            Some(next) if next.adds_constant() && next.dst == instruction.dst && next.imm < 0 => -next.imm,
            _ => FRAME_SIZE,
        };
    }
    // The frame pointer escapes if it is used as an operand or stored.
    let is_operand = instruction.operand() == Some(FRAME.into())
        || (instruction.class() == class::STX && instruction.src == FRAME);
    if is_operand { FRAME_SIZE } else { 0 }
}
