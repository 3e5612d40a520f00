//! Records the states of replicas and agents, and checks them against the safety invariants.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use sluice_index::rollout::Phase;
use sluice_plan::{Epoch, Hash, fleet_hash};
use sluice_proto::{PLAN, set_key};
use sluice_raft::State;

use super::AGENTS;
use super::names::{agent, replica};
use crate::stored;

#[derive(Default)]
pub struct Invariants(Mutex<Observed>);

#[derive(Default)]
struct Observed {
    /// By epoch, the hash of each node's desired state.
    committed: BTreeMap<Epoch, Vec<Option<Hash>>>,
    /// By uid, the generation of each policy in the newest epoch that has it.
    newest: BTreeMap<String, CommittedGeneration>,
    /// When each wave of a filter's version began, by uid, generation and the wave's number.
    waves: BTreeMap<(String, i64, usize), i64>,
    /// The newest epoch that each replica has published.
    published: BTreeMap<usize, Epoch>,
    /// Violations are collected here, because a panic would end only the simulated process.
    violations: Vec<String>,
}

#[derive(Default)]
struct CommittedGeneration {
    epoch: Epoch,
    generation: i64,
}

impl Invariants {
    /// Records a state that a replica has published.
    pub fn record_published(&self, index: usize, state: &State) {
        let mut observed = self.observed();
        let epoch = state.epoch;
        let content: Vec<_> = (0..AGENTS).map(|node| desired_fleet_hash(state, &agent(node))).collect();
        if !observed.committed.contains_key(&epoch) {
            observed.check_continuity(state);
        }
        if *observed.committed.entry(epoch).or_insert_with(|| content.clone()) != content {
            observed.violations.push(format!("epoch {epoch} has two different contents"));
        }
        let before = observed.published.insert(index, epoch).unwrap_or_default();
        if before > epoch {
            observed.violations.push(format!("{} went from {before} to {epoch}", replica(index)));
        }
    }

    /// Forgets the last epoch of a replica that has lost its disk.
    pub fn forget(&self, index: usize) {
        self.observed().published.remove(&index);
    }

    /// Records that an agent has applied an update.
    pub fn record_applied(&self, index: usize, before: Option<Epoch>, epoch: Epoch, fleet: Hash) {
        let mut observed = self.observed();
        let node = agent(index);
        if before.is_some_and(|before| before > epoch) {
            observed.violations.push(format!("{node} went from {before:?} to {epoch}"));
        }
        if observed.committed.get(&epoch).and_then(|nodes| nodes[index]) != Some(fleet) {
            observed.violations.push(format!("{node} was sent uncommitted content under {epoch}"));
        }
    }

    pub fn add_violation(&self, violation: String) {
        self.observed().violations.push(violation);
    }

    /// Panics if there are several leaders now, or if a violation was recorded.
    pub fn check(&self, leaders: &[usize], seed: u64) {
        assert!(leaders.len() <= 1, "seed {seed}: replicas {leaders:?} are all leaders");
        let violations = self.observed().violations.join("; ");
        assert!(violations.is_empty(), "seed {seed}: {violations}");
    }

    fn observed(&self) -> MutexGuard<'_, Observed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observed {
    /// Checks that a new leader continues from its predecessor's state: no generation decreases, and no wave starts twice.
    fn check_continuity(&mut self, state: &State) {
        let entries = stored::index::read(state).expect("a readable index").entries;
        for entry in entries.values() {
            let newest = self.newest.entry(entry.uid.clone()).or_default();
            // A replica may publish an epoch after another has published the next.
            if newest.epoch < state.epoch {
                let uid = &entry.uid;
                let before = newest.generation;
                let now = entry.generation;
                if now < before {
                    self.violations
                        .push(format!("{uid} went from {before} back to {now} in epoch {}", state.epoch));
                }
                *newest = CommittedGeneration { epoch: state.epoch, generation: now };
            }
            let Some((generation, progress)) =
                entry.rollout.as_ref().and_then(|rolling| Some((rolling.target?, &rolling.progress)))
            else {
                continue;
            };
            // A rollback overwrites `since` with its own time.
            if matches!(progress.phase, Phase::Done | Phase::RolledBack(_)) {
                continue;
            }
            let uid = &entry.uid;
            let wave = progress.wave;
            let since = progress.since;
            let first = *self.waves.entry((uid.clone(), generation, wave)).or_insert(since.0);
            if first != since.0 {
                self.violations
                    .push(format!("wave {wave} of {uid}@{generation} began at {first} and at {}", since.0));
            }
        }
    }
}

/// Returns the hash of the plan and the sets that the state assigns to the node.
pub fn desired_fleet_hash(state: &State, node: &str) -> Option<Hash> {
    let (_, plan) = state.plan_of(node)?;
    let sets = state.sets_of(plan).map(|(name, set)| (set_key(name), set.hash)).collect::<Vec<_>>();
    let all = std::iter::once((PLAN, plan.hash)).chain(sets.iter().map(|(key, hash)| (key.as_str(), *hash)));
    Some(fleet_hash(all))
}
