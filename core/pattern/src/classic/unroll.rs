//! Replaces the loops of `protochain` with copies of their bodies, and drops unreachable steps.

use std::collections::{BTreeMap, BTreeSet};

use super::MAX_ROUNDS;
use super::decode::{Step, Value};

/// The position of one copy of a step in the unrolled program. In the order of this type, every jump leads forward.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The first step of the enclosing loop, or the step itself outside loops.
    head: usize,
    /// The backward jumps taken in this loop.
    round: usize,
    position: usize,
}

/// Returns steps that only jump forward.
pub fn unroll(steps: &[Step]) -> Result<Vec<Step>, String> {
    let heads = heads(steps)?;
    let follow = |from: Place, position: usize| {
        let head = heads[position];
        let jumps_back = position <= from.position;
        let round = if head != from.head {
            0
        } else if jumps_back {
            from.round + 1
        } else {
            from.round
        };
        Place { head, round, position }
    };
    let step_at = |place: Place| {
        // A frame that needs more rounds does not match.
        if place.round > MAX_ROUNDS { Step::Return(Value::Constant(0)) } else { steps[place.position] }
    };

    let mut places = Vec::new();
    let mut pending = BTreeSet::from([Place { head: 0, round: 0, position: 0 }]);
    while let Some(place) = pending.pop_first() {
        pending.extend(step_at(place).successors(place.position).map(|next| follow(place, next)));
        places.push(place);
    }

    let relocate = |&place: &Place| {
        let moved = |target| places.partition_point(|other| *other < follow(place, target));
        match step_at(place) {
            Step::Branch { relation, right, if_true, if_false } => {
                Step::Branch { relation, right, if_true: moved(if_true), if_false: moved(if_false) }
            }
            Step::Jump(target) => Step::Jump(moved(target)),
            step => step,
        }
    };
    Ok(places.iter().map(relocate).collect())
}

/// Returns [`Place::head`] for each step. A loop extends from its head to the last jump back to it.
fn heads(steps: &[Step]) -> Result<Vec<usize>, String> {
    let mut loops = BTreeMap::new();
    for (position, step) in steps.iter().enumerate() {
        loops.extend(step.successors(position).filter(|next| *next <= position).map(|head| (head, position)));
    }
    let mut heads: Vec<usize> = (0..steps.len()).collect();
    for (head, last) in loops {
        if heads[head] != head {
            return Err("its loops overlap".into());
        }
        heads[head..=last].fill(head);
    }
    Ok(heads)
}
