//! Holds the newest plans, with the state that carries over from them to the next ones.

use std::collections::BTreeMap;

use sluice_balance::leader::PodLosses;
use sluice_index::{Index, Monotonic, Snapshot};
use sluice_plan::encode;
use sluice_raft::{Blob, Bytes, Command, PlanPolicies, State, Successors};
use sluice_status::NodeRegistry;

use super::handovers::Handovers;
use super::rejected_edits::RejectedEdits;
use crate::clock::monotonic_now;
use crate::fleet_status::backend_health::HealthVotes;
use crate::fleet_status::service_reports::{ServiceReports, local_services};
use crate::planner::{self, AllDrains, BackendStates, FleetPlan, Recovery};
use crate::stored::drains::DrainRulesMarker;

pub struct Plans {
    current: FleetPlan,
    has_planned: bool,
    backends: BackendStates,
    pod_losses: PodLosses,
    rejected_edits: RejectedEdits,
    handovers: Handovers,
    drain_deadline: Option<i64>,
}

impl Plans {
    pub fn restore(index: &Index, committed: &State) -> Plans {
        Plans {
            current: FleetPlan::committed(index.snapshot(), committed),
            has_planned: false,
            backends: BackendStates::default(),
            pod_losses: PodLosses::default(),
            rejected_edits: RejectedEdits::default(),
            handovers: Handovers::default(),
            drain_deadline: None,
        }
    }

    pub fn current(&self) -> &FleetPlan {
        &self.current
    }

    /// Whether this leader has committed a plan. Until then, the snapshot may lack the node labels that selectors need.
    pub fn has_planned(&self) -> bool {
        self.has_planned
    }

    /// Returns the backends' state from which the plans were made.
    pub fn backends(&self) -> &BackendStates {
        &self.backends
    }

    pub fn pod_losses(&self) -> &PodLosses {
        &self.pod_losses
    }

    /// Returns the input of the next plans, with the handovers and the edits that nodes have rejected.
    pub fn next_snapshot(&mut self, index: &mut Index, registry: &NodeRegistry) -> Snapshot {
        let mut snapshot = self.snapshot_with_handovers(index);
        self.rejected_edits.add_to(&mut snapshot, registry);
        snapshot
    }

    /// Returns a snapshot in which deselected nodes hand their load balancers over.
    fn snapshot_with_handovers(&mut self, index: &mut Index) -> Snapshot {
        index.set_handovers(self.handovers.by_node());
        let snapshot = index.snapshot();
        // Until the first plan, the previous snapshot lacks the nodes' labels.
        if !self.has_planned {
            return snapshot;
        }
        let has_new_handovers = self.handovers.begin(&self.current.snapshot, &snapshot, monotonic_now());
        if !has_new_handovers {
            return snapshot;
        }
        index.set_handovers(self.handovers.by_node());
        index.snapshot()
    }

    /// Replaces the current plans.
    pub fn compile(
        &mut self,
        snapshot: Snapshot,
        committed: &State,
        registry: &NodeRegistry,
        recovery: Recovery,
    ) {
        self.pod_losses.update(
            &local_services(&self.current.snapshot),
            &local_services(&snapshot),
            monotonic_now().0,
        );
        self.backends = self.backend_states(&snapshot, registry);
        self.current = planner::plan(snapshot, committed, &self.backends, recovery);
    }

    /// Returns the command that commits the current plans together with `blobs`.
    pub fn to_command(&self, committed: &State, mut blobs: BTreeMap<String, Bytes>) -> Command {
        let plan = &self.current;
        blobs.extend([plan.schemas.entry()]);
        // An empty value is written only to replace a stored one.
        if !plan.successors.is_empty() || committed.blobs.contains_key(Successors::KEY) {
            blobs.extend([plan.successors.entry()]);
        }
        if !plan.policies.is_empty() || committed.blobs.contains_key(PlanPolicies::KEY) {
            blobs.extend([plan.policies.entry()]);
        }
        if !plan.drains.is_empty() || committed.blobs.contains_key(AllDrains::KEY) {
            blobs.extend([plan.drains.entry(), DrainRulesMarker.entry()]);
        }
        blobs.retain(|key, bytes| committed.blobs.get(key) != Some(bytes));

        let (classes, sets) = plan.fleet(committed);
        let rings = Bytes::from(encode(&plan.rings));
        Command::PutFleet { classes, sets, node_class: plan.node_class.clone(), rings, blobs }
    }

    pub fn mark_committed(&mut self) {
        self.has_planned = true;
        self.drain_deadline = self.current.next_drain_deadline();
    }

    /// Returns when the next drain ends, in Unix milliseconds. It is `None` once the plan for that moment is scheduled.
    pub fn drain_deadline(&self) -> Option<i64> {
        self.drain_deadline
    }

    pub fn clear_drain_deadline(&mut self) {
        self.drain_deadline = None;
    }

    /// Whether the nodes' reports give the backends another state than the plans have.
    pub fn have_backends_changed(&self, registry: &NodeRegistry) -> bool {
        self.backend_states(&self.current.snapshot, registry) != self.backends
    }

    /// Evaluates the nodes' reports about the backends in `snapshot`.
    fn backend_states(&self, snapshot: &Snapshot, registry: &NodeRegistry) -> BackendStates {
        let rings = &self.current.rings;
        let votes = HealthVotes::count(snapshot, rings, registry, monotonic_now());
        let reports = ServiceReports::of(snapshot, rings, registry, &self.pod_losses, monotonic_now());
        let services = reports.backends(&votes);
        BackendStates { unhealthy: votes.unhealthy, services }
    }

    /// Records it if the node has rejected an edit. Returns true if the plans must change.
    pub fn note_rejected_edit(&mut self, name: &str, registry: &NodeRegistry) -> bool {
        let Some(node) = registry.nodes().get(name) else { return false };
        self.rejected_edits.note(name, node, &self.current)
    }

    /// Offers the node its rejected edits again. Returns true if the plans must change.
    pub fn retry_rejected_edits(&mut self, name: &str) -> bool {
        self.rejected_edits.forget(name)
    }

    /// Ends the handovers that are over. Returns true if the plans must change.
    pub fn advance_handovers(&mut self, registry: &NodeRegistry, now: Monotonic) -> bool {
        self.handovers.advance(registry, &self.current, now)
    }

    /// Returns the monotonic time at which the next handover or the next wait after a loss of pods ends.
    pub fn next_deadline(&self, now: Monotonic) -> Option<Monotonic> {
        self.handovers.next_end().into_iter().chain(self.pod_losses.next_expiry(now.0).map(Monotonic)).min()
    }
}
