//! Removes dead instructions and compacts the remaining code.

use crate::load::instruction::{Code, Instruction, MAX_JUMP};

pub struct Compacted {
    pub instructions: Vec<Instruction>,
    /// The new position of each original instruction. A removed instruction maps to the next remaining one.
    pub places: Vec<u32>,
}

pub fn compact(mut code: Code, mut kept: Vec<bool>) -> Compacted {
    let next = next_kept(&kept);
    let targets = threaded_targets(&code, &kept, &next);
    kept = reachable(&code, &targets, &next);
    let mut places = places(&kept);
    loop {
        // Remove jumps to the next instruction. Each removal can produce another such jump.
        let is_idle = |place: &usize| {
            kept[*place]
                && code.0[*place].is_jump()
                && targets[*place].is_some_and(|target| places[target] == places[*place] + 1)
        };
        let idle: Vec<_> = (0..kept.len()).filter(is_idle).collect();
        if idle.is_empty() {
            break;
        }
        for place in idle {
            kept[place] = false;
        }
        places = self::places(&kept);
    }
    for place in (0..kept.len()).filter(|place| kept[*place]) {
        if let Some(target) = targets[place] {
            code.retarget(place, i64::from(places[target]) - i64::from(places[place]) - 1);
        }
    }
    let instructions =
        code.0.into_iter().zip(&kept).filter_map(|(instruction, kept)| kept.then_some(instruction)).collect();
    Compacted { instructions, places }
}

/// Returns the target of each instruction, skipping jumps that only lead to another jump. `next` is the result of [`next_kept`].
fn threaded_targets(code: &Code, kept: &[bool], next: &[usize]) -> Vec<Option<usize>> {
    let mut targets: Vec<_> = (0..kept.len()).map(|place| code.target(place)).collect();
    for place in (0..kept.len()).filter(|place| kept[*place] && !code.calls(*place)) {
        let Some(mut target) = targets[place] else { continue };
        // Limit the steps, because the jumps may form a cycle.
        for _ in 0..code.0.len() {
            let landing = next[target];
            let lands_on_jump = code.0.get(landing).is_some_and(|instruction| instruction.is_jump());
            if !lands_on_jump {
                break;
            }
            match code.target(landing) {
                Some(further) if further.abs_diff(place) <= MAX_JUMP => target = further,
                _ => break,
            }
        }
        targets[place] = Some(target);
    }
    targets
}

/// Returns whether each instruction is kept, and can be reached through these targets.
fn reachable(code: &Code, targets: &[Option<usize>], next: &[usize]) -> Vec<bool> {
    let mut reached = vec![false; targets.len()];
    let mut pending = vec![0];
    while let Some(place) = pending.pop() {
        let place = next[place];
        if place == reached.len() || reached[place] {
            continue;
        }
        reached[place] = true;
        if code.slots(place) == 2 {
            reached[place + 1] = true;
        }
        if let Some(target) = targets[place] {
            pending.push(target);
        }
        if code.falls_through(place) {
            pending.push(place + code.slots(place));
        }
    }
    reached
}

/// Returns the first kept instruction at or after each position.
fn next_kept(kept: &[bool]) -> Vec<usize> {
    let mut next = vec![kept.len(); kept.len() + 1];
    for place in (0..kept.len()).rev() {
        next[place] = if kept[place] { place } else { next[place + 1] };
    }
    next
}

/// Returns the number of kept instructions before each position.
fn places(kept: &[bool]) -> Vec<u32> {
    let mut places = Vec::with_capacity(kept.len());
    let mut kept_before = 0;
    for &is_kept in kept {
        places.push(kept_before);
        if is_kept {
            kept_before += 1;
        }
    }
    places
}
