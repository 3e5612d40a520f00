//! Assigns variables to cells. Scratch slots share a variable where their values are not needed at the same time.

use sluice_plan::match_program::Var;

use super::MAX_VARIABLES;
use super::decode::{Cell, SLOTS, Step, Value};

pub const ACCUMULATOR: Var = Var(0);
pub const INDEX: Var = Var(1);

/// The variables of the scratch slots whose values are still needed.
type Slots = [Option<Var>; SLOTS];

pub struct Variables {
    /// The cells that are needed before each step, as a set of [`bit`]s. One more entry, which is empty, follows the last step.
    needed: Vec<u32>,
    /// The assignment before each step, and after the last.
    slots: Vec<Slots>,
}

impl Variables {
    /// Returns the variable that holds `cell` before the step at `position`, unless no later step uses its value.
    pub fn before(&self, position: usize, cell: Cell) -> Option<Var> {
        let variable = match cell {
            Cell::Accumulator => ACCUMULATOR,
            Cell::Index => INDEX,
            Cell::Length => Var::LENGTH,
            Cell::Scratch(slot) => self.slots[position][usize::from(slot)]?,
        };
        (self.needed[position] & bit(cell) != 0).then_some(variable)
    }

    /// Returns the variables that a step can read before any step writes them.
    pub fn unwritten(&self) -> impl Iterator<Item = Var> {
        let cells = [Cell::Accumulator, Cell::Index].into_iter().chain((0..SLOTS as u8).map(Cell::Scratch));
        cells.filter_map(|cell| self.before(0, cell))
    }
}

/// Returns `None` if the steps need more than [`MAX_VARIABLES`]. They must only jump forward.
pub fn assign(steps: &[Step]) -> Option<Variables> {
    let needed = needed(steps);
    let slot_ends: Vec<_> =
        (0..SLOTS as u8).map(|slot| kept_until(Cell::Scratch(slot), steps, &needed)).collect();
    let length_ends = kept_until(Cell::Length, steps, &needed);

    let mut current: Slots = [None; SLOTS];
    let mut slots = Vec::new();
    for position in 0..=steps.len() {
        let is_kept = |ends: &[Option<usize>]| ends[position] >= Some(position);
        // Free the variables of the slots that are no longer needed, and then give one to each slot that lacks it.
        for (variable, ends) in current.iter_mut().zip(&slot_ends) {
            if !is_kept(ends) {
                *variable = None;
            }
        }
        for (slot, ends) in slot_ends.iter().enumerate() {
            if current[slot].is_none() && is_kept(ends) {
                let is_taken = |variable: Var| {
                    current.contains(&Some(variable)) || (variable == Var::LENGTH && is_kept(&length_ends))
                };
                let mut candidates = (INDEX.0 + 1..MAX_VARIABLES as u8).map(Var);
                let free = candidates.find(|variable| !is_taken(*variable))?;
                current[slot] = Some(free);
            }
        }
        slots.push(current);
    }
    Some(Variables { needed, slots })
}

/// Returns, for each position, the last position to which an earlier step carries the cell's value. The cell keeps its variable
/// until then.
fn kept_until(cell: Cell, steps: &[Step], needed: &[u32]) -> Vec<Option<usize>> {
    let is_needed = |position: &usize| needed[*position] & bit(cell) != 0;
    let mut last = if is_needed(&0) { Some(0) } else { None };
    let mut ends = vec![last];
    for (position, step) in steps.iter().enumerate() {
        last = last.max(step.successors(position).filter(is_needed).max());
        ends.push(last);
    }
    ends
}

/// Returns the cell's bit in a set of cells.
fn bit(cell: Cell) -> u32 {
    match cell {
        Cell::Scratch(slot) => 1 << slot,
        Cell::Accumulator => 1 << SLOTS,
        Cell::Index => 2 << SLOTS,
        Cell::Length => 4 << SLOTS,
    }
}

/// Returns, for each step, the cells whose values it or a later step reads. This is a backward liveness analysis.
fn needed(steps: &[Step]) -> Vec<u32> {
    let accumulator = bit(Cell::Accumulator);
    let index = bit(Cell::Index);
    let read = |value| match value {
        Value::Cell(cell) => bit(cell),
        Value::Constant(_) => 0,
    };
    let mut needed = vec![0; steps.len() + 1];
    for (position, &step) in steps.iter().enumerate().rev() {
        let after = step.successors(position).fold(0, |cells, next| cells | needed[next]);
        needed[position] = match step {
            Step::Copy { to, .. } if after & bit(to) == 0 => after,
            Step::Copy { to, from } => after & !bit(to) | read(from),
            Step::Load { is_indexed, .. } => after & !accumulator | if is_indexed { index } else { 0 },
            Step::LoadHeaderLength { .. } => after & !index,
            Step::Compute(_, right) | Step::Branch { right, .. } => after | accumulator | read(right),
            Step::Jump(_) => after,
            Step::Return(result) => read(result),
        };
    }
    needed
}
