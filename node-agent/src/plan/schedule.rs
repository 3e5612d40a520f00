//! The schedule of a plan and the precompiled plans that replace it as filters expire.
//!
//! The schedule lets filters expire without the operator.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_client::Update;
use sluice_plan::{DecodeError, Hash, NodePlan, Schema};
use sluice_proto::{PLAN, moment_of, successor_key};

use crate::store::StoredSuccessors;

/// A plan with the hash that identifies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HashedPlan {
    pub hash: Hash,
    pub plan: Arc<NodePlan>,
}

/// A sequence of plans that the operator signed together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanSchedule {
    first: HashedPlan,
    /// The successors with their activation times in Unix milliseconds, earliest first.
    next: Vec<(i64, HashedPlan)>,
    /// The number of plans in `next` that have been activated.
    switches: usize,
}

impl HashedPlan {
    pub fn new(plan: NodePlan) -> HashedPlan {
        HashedPlan { hash: plan.hash(), plan: Arc::new(plan) }
    }
}

impl Default for HashedPlan {
    fn default() -> Self {
        HashedPlan::new(NodePlan::default())
    }
}

impl PlanSchedule {
    /// Decodes the stored successors with the first plan's schema.
    ///
    /// # Errors
    /// A successor does not decode with that schema.
    pub fn read(first: HashedPlan, stored: &StoredSuccessors) -> Result<PlanSchedule, DecodeError> {
        let schema = first.plan.schema;
        let mut next = Vec::new();
        for (at, bytes) in &stored.next {
            next.push((*at, hashed(schema, Hash::of(bytes), bytes)?));
        }
        let switches = next.len().min(stored.turns as usize);
        Ok(PlanSchedule { first, next, switches })
    }

    /// Returns the schedule after an update. The update is relative to the plans that remain after `update.step` switches.
    ///
    /// # Errors
    /// A plan in the update does not decode.
    pub fn after(&self, update: &Update) -> Result<PlanSchedule, DecodeError> {
        let mut first = self.plan_after(update.step).clone();
        let mut next: BTreeMap<i64, HashedPlan> = self.next.iter().skip(update.step).cloned().collect();
        for key in &update.removed {
            match moment_of(key) {
                Some(at) => {
                    next.remove(&at);
                }
                None if key == PLAN => first = HashedPlan::default(),
                None => {}
            }
        }
        for (key, hash, bytes) in &update.set {
            match moment_of(key) {
                Some(at) => {
                    next.insert(at, hashed(update.schema, *hash, bytes)?);
                }
                None if key == PLAN => first = hashed(update.schema, *hash, bytes)?,
                None => {}
            }
        }
        Ok(PlanSchedule { first, next: next.into_iter().collect(), switches: 0 })
    }

    /// Advances the schedule to `now`. Setting the clock back never undoes a switch.
    #[must_use]
    pub fn at(mut self, now: i64) -> PlanSchedule {
        let due = self.next.iter().take_while(|(at, _)| *at <= now).count();
        self.switches = self.switches.max(due);
        self
    }

    /// Returns the plan that should be active.
    pub fn current(&self) -> &HashedPlan {
        self.plan_after(self.switches)
    }

    pub fn first(&self) -> &HashedPlan {
        &self.first
    }

    pub fn switches(&self) -> usize {
        self.switches
    }

    /// Returns the activation time of the next plan, in Unix milliseconds.
    pub fn next_switch(&self) -> Option<i64> {
        self.next.get(self.switches).map(|(at, _)| *at)
    }

    /// Returns the key and hash of each successor, including those already activated.
    pub fn successors(&self) -> impl Iterator<Item = (String, Hash)> {
        self.next.iter().map(|(at, next)| (successor_key(*at), next.hash))
    }

    /// For each number of switches, yields the active plan and the keys and hashes of the remaining successors. Yields
    /// nothing if the schedule has no successors.
    pub fn steps(&self) -> impl Iterator<Item = (&HashedPlan, impl Iterator<Item = (String, Hash)>)> {
        let steps = if self.next.is_empty() { 0 } else { self.next.len() + 1 };
        (0..steps).map(|switches| (self.plan_after(switches), self.successors().skip(switches)))
    }

    pub fn stored(&self) -> StoredSuccessors {
        let next = self.next.iter().map(|(at, next)| (*at, next.plan.encode())).collect();
        StoredSuccessors { turns: self.switches as u32, next }
    }

    fn plan_after(&self, switches: usize) -> &HashedPlan {
        match switches.min(self.next.len()) {
            0 => &self.first,
            switches => &self.next[switches - 1].1,
        }
    }
}

fn hashed(schema: Schema, hash: Hash, bytes: &[u8]) -> Result<HashedPlan, DecodeError> {
    Ok(HashedPlan { hash, plan: Arc::new(NodePlan::decode(schema, bytes)?) })
}

/// Returns the wall clock time in Unix milliseconds.
pub fn now() -> i64 {
    let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use sluice_plan::Epoch;
    use sluice_seal::PlanSignature;

    use super::*;

    fn plan(confirm_ms: u32) -> NodePlan {
        NodePlan { confirm_ms, ..NodePlan::default() }
    }

    /// Plans 1, 2 and 3, at 0, 1000 and 2000.
    fn three() -> PlanSchedule {
        let next = [(1000, plan(2).encode()), (2000, plan(3).encode())].to_vec();
        PlanSchedule::read(HashedPlan::new(plan(1)), &StoredSuccessors { turns: 0, next }).expect("plans")
    }

    fn update(step: usize, set: &[(&str, u32)], removed: &[&str]) -> Update {
        let set = set.iter().map(|(key, number)| {
            let bytes = plan(*number).encode();
            ((*key).to_owned(), Hash::of(&bytes), bytes.into())
        });
        Update {
            nonce: 1,
            epoch: Epoch::default(),
            cluster_id: String::new(),
            signature: PlanSignature::default(),
            schema: Schema::NEWEST,
            set: set.collect(),
            removed: removed.iter().map(|key| (*key).to_owned()).collect(),
            step,
            traces: Vec::new(),
            policies: None,
        }
    }

    /// Formats the active plan and its remaining successors.
    fn words(schedule: &PlanSchedule) -> String {
        let number = |named: &HashedPlan| named.plan.confirm_ms;
        let next = schedule.next.iter().skip(schedule.switches);
        let next: String = next.map(|(at, named)| format!(" {at}={}", number(named))).collect();
        format!("{}{next}", number(schedule.current()))
    }

    #[test]
    fn a_switch_survives_a_restart_and_setting_the_clock_back() {
        let begun = three();
        assert_eq!((words(&begun), begun.next_switch()), ("1 1000=2 2000=3".to_owned(), Some(1000)));
        assert_eq!(words(&begun.clone().at(999)), "1 1000=2 2000=3");
        let turned = begun.clone().at(1000);
        assert_eq!((words(&turned), turned.next_switch()), ("2 2000=3".to_owned(), Some(2000)));
        assert_eq!(words(&turned.clone().at(0)), "2 2000=3");
        let read = PlanSchedule::read(HashedPlan::new(plan(1)), &turned.stored()).expect("plans");
        assert_eq!(read, turned);
        assert_eq!(words(&begun.at(i64::MAX)), "3");
    }

    #[test]
    fn an_update_is_relative_to_its_step() {
        let after = |step, set: &[(&str, u32)], removed: &[&str]| {
            words(&three().at(1000).after(&update(step, set, removed)).expect("plans"))
        };
        assert_eq!(after(1, &[], &[]), "2 2000=3", "nothing is new");
        assert_eq!(after(2, &[], &["successor/2000"]), "3", "the operator is one step ahead");
        assert_eq!(after(0, &[], &[]), "1 1000=2 2000=3", "the operator is one step behind");
        assert_eq!(after(1, &[("successor/3000", 4)], &[]), "2 2000=3 3000=4");
        assert_eq!(after(1, &[("plan", 7)], &["successor/2000"]), "7");
        assert_eq!(after(1, &[("plan", 7), ("successor/2000", 8)], &[]), "7 2000=8");
        let bad = Update {
            set: vec![("successor/9".into(), Hash([0; 32]), vec![1].into())],
            ..update(0, &[], &[])
        };
        assert!(three().after(&bad).is_err());
    }

    #[test]
    fn each_step_lists_its_plan_and_remaining_successors() {
        let steps = |schedule: &PlanSchedule| -> Vec<(u32, Vec<String>)> {
            let step = |(named, next): (&HashedPlan, _)| {
                let next: Vec<(String, Hash)> = Iterator::collect(next);
                (named.plan.confirm_ms, next.into_iter().map(|(key, _)| key).collect())
            };
            schedule.steps().map(step).collect()
        };
        let keys = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>();
        let all = [
            (1, keys(&["successor/1000", "successor/2000"])),
            (2, keys(&["successor/2000"])),
            (3, keys(&[])),
        ];
        assert_eq!(steps(&three().at(1000)), all, "the current step does not matter");
        assert_eq!(steps(&PlanSchedule::default()), []);
    }
}
