//! Tracks each change to an object from its arrival from the source until its status shows the outcome.
//!
//! Each change is logged with its object and epoch. If tracing is enabled, it is also exported as a trace.

mod trace;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_index::{Index, ObjectKey};
use sluice_plan::Epoch;
use sluice_raft::{Blob, Bytes, ClassKey, State, Traces};
use sluice_status::{NodeCounts, StatusInput};
use tracing::Span;

use crate::planner::FleetPlan;
use trace::begin;
pub use trace::{ChangeTrace, outcome};

/// The maximum number of changes that are traced at the same time.
const MAX_TRACED: usize = 16;
/// The maximum number of traces that one update carries.
const MAX_TRACES_PER_CLASS: usize = 4;
/// A trace ends if its change has not reached all nodes within this time.
const TRACE_TIMEOUT: Duration = Duration::from_secs(600);

/// The uid and the generation of each object in the index.
pub type Versions = BTreeMap<ObjectKey, (String, i64)>;

/// Tracks the unfinished changes.
#[derive(Debug, Default)]
pub struct ChangeTracker {
    /// Changes that are in no committed plan yet, whether traced or not.
    unplanned: Vec<Arc<ChangeTrace>>,
    /// Traced changes that wait for the nodes' results.
    in_progress: BTreeMap<ObjectKey, Arc<ChangeTrace>>,
    /// Traced changes whose outcome is known but not yet written to the status.
    settled: Vec<Arc<ChangeTrace>>,
    /// The approximate number of nodes that are traced for each change.
    traced_nodes: usize,
}

/// Returns the version of every object in the index.
pub fn versions(index: &Index) -> Versions {
    let entries = index.state().entries.iter();
    entries.map(|(key, entry)| (key.clone(), (entry.uid.clone(), entry.generation))).collect()
}

impl ChangeTracker {
    pub fn new(traced_nodes: usize) -> ChangeTracker {
        ChangeTracker { traced_nodes, ..ChangeTracker::default() }
    }

    /// Starts tracking each object whose version differs from `before`.
    pub fn begin(&mut self, before: &Versions, index: &Index) {
        for (key, entry) in &index.state().entries {
            let is_known =
                |(uid, generation): &(String, i64)| *uid == entry.uid && *generation == entry.generation;
            if entry.deleted || before.get(key).is_some_and(is_known) {
                continue;
            }
            for error in &entry.errors {
                tracing::warn!(object = %key, generation = entry.generation, "rejected: {error}");
            }

            if let Some(older) = self.in_progress.remove(key) {
                older.end(Some("superseded by a newer generation"));
            }
            self.unplanned.retain(|older| older.key != *key);

            let has_room = self.in_progress.len() + self.settled.len() < MAX_TRACED;
            let root = if has_room { begin(key, entry, index.object(key)) } else { None };
            let change = Arc::new(ChangeTrace::new(key, entry, root));
            change.wait("index");
            if change.root.is_some() {
                self.in_progress.insert(key.clone(), change.clone());
            }
            self.unplanned.push(change);
        }
    }

    /// Opens a span for each unplanned change. The spans end when they are dropped.
    pub fn step(&self, name: &'static str) -> Vec<Span> {
        let step = |change: &Arc<ChangeTrace>| {
            change.resume();
            change.step(name)
        };
        self.unplanned.iter().map(step).collect()
    }

    /// Records that the plans with the pending changes were committed.
    pub fn committed(&mut self, epoch: Epoch) {
        for change in self.unplanned.drain(..).filter(|change| !change.rejected) {
            let ChangeTrace { key, generation, .. } = &*change;
            tracing::info!(object = %key, generation, %epoch, "committed");
        }
    }

    /// Returns the trace contexts to commit with the plans, so that updates continue the traces. They replace the committed
    /// ones. Returns `None` if there is nothing to store or clear.
    pub fn blob(&self, fleet_plan: &FleetPlan, committed: &State) -> Option<(String, Bytes)> {
        if let Some(traces) = self.traces(fleet_plan) {
            return Some(traces.entry());
        }
        let has_stored_traces = committed.blobs.get(Traces::KEY).is_some_and(|traces| !traces.is_empty());
        has_stored_traces.then(|| (Traces::KEY.to_owned(), Bytes::new()))
    }

    fn traces(&self, fleet_plan: &FleetPlan) -> Option<Traces> {
        let mut classes: BTreeMap<ClassKey, Vec<String>> = BTreeMap::new();
        for change in self.in_progress.values() {
            let Some(root) = &change.root else { continue };
            let touched = fleet_plan.snapshot.classes.values().filter(|class| change.is_in(class));
            let nodes = touched.flat_map(|class| &class.nodes);
            let keys: BTreeSet<_> = nodes.filter_map(|node| fleet_plan.node_class.get(node)).collect();
            for key in keys {
                let of_class = classes.entry(key.clone()).or_default();
                if of_class.len() < MAX_TRACES_PER_CLASS {
                    of_class.push(root.traceparent());
                }
            }
        }
        let traces = Traces::new(classes, self.traced_nodes, fleet_plan.node_class.len());
        if traces.is_empty() { None } else { Some(traces) }
    }

    /// Ends the traces that have timed out, and returns the changes whose outcome is in `objects`.
    ///
    /// The publisher ends their traces after it writes the status.
    pub fn settled(
        &mut self,
        objects: &BTreeMap<ObjectKey, (StatusInput, NodeCounts)>,
    ) -> Vec<Arc<ChangeTrace>> {
        let all = self.in_progress.values().chain(&self.settled);
        for late in all.filter(|change| change.started.elapsed() > TRACE_TIMEOUT) {
            late.end(Some("not programmed on all nodes, or status not written, after ten minutes"));
        }

        let has_outcome = |change: &ChangeTrace| {
            let Some((input, counts)) = objects.get(&change.key) else { return false };
            input.generation == change.generation && outcome(input, counts).is_some()
        };
        // The status does not reflect an unplanned change yet.
        let is_unplanned =
            |change: &Arc<ChangeTrace>| self.unplanned.iter().any(|unplanned| Arc::ptr_eq(unplanned, change));
        let newly_settled: Vec<_> = self
            .in_progress
            .extract_if(.., |_, change| !is_unplanned(change) && has_outcome(change))
            .collect();
        for (_, change) in newly_settled {
            change.wait("status");
            self.settled.push(change);
        }

        self.in_progress.retain(|_, change| !change.has_ended());
        self.settled.retain(|change| !change.has_ended());
        self.settled.clone()
    }
}
