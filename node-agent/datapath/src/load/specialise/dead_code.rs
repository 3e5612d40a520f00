//! Removes dead instructions and compacts the remaining code.

use crate::load::instruction::{Code, Instruction, MAX_JUMP};

pub struct Compacted {
    pub instructions: Vec<Instruction>,
    /// The new position of each original instruction. A removed instruction maps to the next remaining one.
    pub new_positions: Vec<u32>,
}

/// Keeps the instructions that are marked in `kept` and reachable, and adjusts their jumps and calls.
pub fn compact(mut code: Code, mut kept: Vec<bool>) -> Compacted {
    let next = next_kept(&kept);
    let targets = threaded_targets(&code, &kept, &next);
    kept = reachable(&code, &targets, &next);
    remove_idle_jumps(&code, &targets, &mut kept);
    let new_positions = new_positions(&kept);

    for position in (0..kept.len()).filter(|position| kept[*position]) {
        if let Some(target) = targets[position] {
            code.retarget(
                position,
                i64::from(new_positions[target]) - i64::from(new_positions[position]) - 1,
            );
        }
    }
    let instructions =
        code.0.into_iter().zip(&kept).filter_map(|(instruction, kept)| kept.then_some(instruction)).collect();
    Compacted { instructions, new_positions }
}

/// Removes the jumps to the next kept instruction. Each removal can produce another such jump.
fn remove_idle_jumps(code: &Code, targets: &[Option<usize>], kept: &mut [bool]) {
    loop {
        let new_positions = new_positions(kept);
        let is_idle = |position: &usize| {
            let is_next = |target: usize| new_positions[target] == new_positions[*position] + 1;
            kept[*position] && code.0[*position].is_jump() && targets[*position].is_some_and(is_next)
        };
        let idle: Vec<usize> = (0..kept.len()).filter(is_idle).collect();
        if idle.is_empty() {
            return;
        }
        for position in idle {
            kept[position] = false;
        }
    }
}

/// Returns the target of each instruction, skipping jumps that only lead to another jump. `next` is the result of [`next_kept`].
fn threaded_targets(code: &Code, kept: &[bool], next: &[usize]) -> Vec<Option<usize>> {
    let mut targets: Vec<_> = (0..kept.len()).map(|position| code.target(position)).collect();
    for position in (0..kept.len()).filter(|position| kept[*position] && !code.targets_function(*position)) {
        let Some(mut target) = targets[position] else { continue };
        // Limit the steps, because the jumps may form a cycle.
        for _ in 0..code.0.len() {
            let landing = next[target];
            let lands_on_jump = code.0.get(landing).is_some_and(|instruction| instruction.is_jump());
            if !lands_on_jump {
                break;
            }
            match code.target(landing) {
                Some(further) if further.abs_diff(position) <= MAX_JUMP => target = further,
                _ => break,
            }
        }
        targets[position] = Some(target);
    }
    targets
}

/// Returns whether each instruction is kept, and can be reached through these targets.
fn reachable(code: &Code, targets: &[Option<usize>], next: &[usize]) -> Vec<bool> {
    let mut reached = vec![false; targets.len()];
    let mut pending = vec![0];
    while let Some(position) = pending.pop() {
        let position = next[position];
        if position == reached.len() || reached[position] {
            continue;
        }
        reached[position] = true;
        if code.0[position].is_wide() {
            reached[position + 1] = true;
        }
        if let Some(target) = targets[position] {
            pending.push(target);
        }
        if code.falls_through(position) {
            pending.push(position + code.slots(position));
        }
    }
    reached
}

/// Returns the first kept instruction at or after each position.
fn next_kept(kept: &[bool]) -> Vec<usize> {
    let mut next = vec![kept.len(); kept.len() + 1];
    for position in (0..kept.len()).rev() {
        next[position] = if kept[position] { position } else { next[position + 1] };
    }
    next
}

/// Returns the number of kept instructions before each position.
fn new_positions(kept: &[bool]) -> Vec<u32> {
    let mut new_positions = Vec::with_capacity(kept.len());
    let mut kept_before = 0;
    for &is_kept in kept {
        new_positions.push(kept_before);
        if is_kept {
            kept_before += 1;
        }
    }
    new_positions
}
