//! The plans that take over when filters expire. Each successor is committed as an ordinary plan of a class without nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sluice_plan::Hash;

use crate::{Blob, ClassKey, Plan, State};

/// For each plan hash, the activation time in Unix milliseconds and the class of each successor, in time order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successors(BTreeMap<Hash, Vec<(i64, ClassKey)>>);

impl Blob for Successors {
    const KEY: &'static str = "plan-successors";
}

impl Successors {
    pub fn set(&mut self, plan: Hash, successors: Vec<(i64, ClassKey)>) {
        self.0.insert(plan, successors);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl State {
    /// Returns the plan that is active at `now`, and its remaining successors with their activation times in Unix milliseconds.
    pub fn succession<'a>(&'a self, plan: &'a Plan, now: i64) -> (&'a Plan, Vec<(i64, &'a Plan)>) {
        let Some(successors) = self.blob::<Successors>() else { return (plan, Vec::new()) };
        let classes = successors.0.get(&plan.hash).map_or(&[][..], Vec::as_slice);
        let known = classes.iter().map_while(|(at, class)| Some((*at, self.classes.get(class)?)));
        let (begun, upcoming): (Vec<_>, Vec<_>) = known.partition(|(at, _)| *at <= now);
        (begun.last().map_or(plan, |(_, successor)| successor), upcoming)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;

    #[test]
    fn successors_take_over_in_time_order() {
        let plans = ["both", "one", "none"].map(|text| Plan::new(Bytes::from_static(text.as_bytes())));
        let [both, one, none] = &plans;
        let mut successors = Successors::default();
        successors.set(both.hash, vec![(1000, "k-until-1000".into()), (2000, "k-until-2000".into())]);
        let mut state = State::default();
        assert_eq!(state.succession(both, 5000), (both, vec![]), "nothing is said of it");
        state.blobs = [successors.entry()].into_iter().collect();
        assert_eq!(state.succession(both, 5000), (both, vec![]), "their classes are not there");
        let classes = [("k", both), ("k-until-1000", one), ("k-until-2000", none)];
        state.classes = Arc::new(classes.map(|(key, plan)| (key.into(), plan.clone())).into());
        assert_eq!(state.succession(both, 999), (both, vec![(1000, one), (2000, none)]));
        assert_eq!(state.succession(both, 1000), (one, vec![(2000, none)]));
        assert_eq!(state.succession(both, 2000), (none, vec![]));
        assert_eq!(state.succession(one, 0), (one, vec![]));
    }
}
