//! Detects, repairs, counts and reports external changes to this node's interfaces, programs, pins and address sets.

use sluice_datapath::{Applied, Datapath, Drift, attached};
use sluice_netdev::{Event, Facts};

use super::{Engine, SET_RECHECK_PERIOD};
use crate::host::{interfaces, nic_roles, pods};
use crate::report;

/// An interface was set down or lost its carrier. The agent's program is still attached.
const INTERFACE_DOWN: &str = "interface_down";

/// Checks for the changes that the kernel does not announce, such as a detached program or a removed pin.
pub(super) fn has_drift(datapath: &mut Datapath) -> bool {
    if let Err(error) = datapath.recheck_sets(SET_RECHECK_PERIOD, std::time::Instant::now()) {
        tracing::error!(%error, "cannot read back an address set");
    }
    datapath.has_drift()
}

impl Engine {
    /// Whether the engine must look for changes itself, because [`has_drift`] would not show them.
    pub(super) fn is_unsettled(&self) -> bool {
        self.needs_follow_up
            || self.facts_are_stale
            || !self.unrepaired_drift.is_empty()
            || self.applied.is_degraded()
    }

    /// Repairs drift, and reads the facts again if an XDP program was attached or detached.
    /// That changes a driver's features, and may free the hook.
    pub(super) async fn follow_up(&mut self) -> anyhow::Result<()> {
        self.needs_follow_up = false;
        let selected = self.applied.applied().map_or(&[][..], |applied| &applied.interfaces);
        let program_id = |ifindex| Some(attached(ifindex).ok()??.program_id);
        let programs: Vec<_> = selected.iter().map(|interface| program_id(interface.ifindex)).collect();
        if programs != self.seen_programs {
            self.seen_programs = programs;
            self.refresh().await;
            self.retry().await?;
        }
        self.repair_drift().await
    }

    /// Reapplies the plan if there is new drift. A repair that did not help is left to the periodic verification.
    pub(super) async fn repair_drift(&mut self) -> anyhow::Result<()> {
        let current_drift = self.drift().await?;
        let is_new = !current_drift.is_empty() && current_drift != self.unrepaired_drift;
        if is_new || self.facts_are_stale {
            self.rescan().await?;
            // Drift that appeared during the repair is left to the next check.
            self.unrepaired_drift = self.drift().await?;
            self.unrepaired_drift.retain(|drift| current_drift.contains(drift));
        } else {
            self.unrepaired_drift = current_drift;
        }
        Ok(())
    }

    pub(super) async fn drift(&self) -> anyhow::Result<Vec<Drift>> {
        let interfaces = interfaces::interfaces(&self.facts, &self.applied.plan);
        self.datapath.call(move |datapath| datapath.drift(&interfaces)).await
    }

    /// Records the current drift. Call this before any operation that may repair drift as a side effect.
    pub(super) async fn find_drift(&mut self) -> anyhow::Result<()> {
        for drift in self.drift().await? {
            if !self.detected_drift.contains(&drift) {
                self.detected_drift.push(drift);
            }
        }
        Ok(())
    }

    /// Replaces the facts, and remembers which filtered interfaces were removed with their pods.
    pub(super) fn take_facts(&mut self, new_facts: Facts) {
        for nic in &self.facts.nics {
            let still_exists = new_facts.nics.binary_search_by_key(&nic.index, |new| new.index).is_ok();
            if !still_exists && self.runs_on(nic.index) && nic_roles::is_of_pod(nic, &self.facts.addresses) {
                self.removed_pod_interfaces.insert(nic.name.clone());
            }
        }

        let plan = &self.applied.plan;
        if pods::others(&self.facts, plan) != pods::others(&new_facts, plan) {
            self.needs_follow_up = true;
        }
        self.facts = new_facts;
    }

    /// Counts the recorded drift with the result of its repair. Drift that persists is counted only once.
    pub(super) async fn note_drift(&mut self) -> anyhow::Result<()> {
        let mut remaining = self.drift().await?;
        // Drift that appeared after the last check is repaired and counted later.
        remaining
            .retain(|drift| self.detected_drift.contains(drift) || self.unrepaired_drift.contains(drift));
        let already_counted = std::mem::replace(&mut self.unrepaired_drift, remaining);
        let detected = std::mem::take(&mut self.detected_drift);
        for drift in detected.iter().filter(|drift| !already_counted.contains(drift)) {
            let Some(kind) = drift.what() else { continue };
            if matches!(drift, Drift::InterfaceGone { .. }) && self.is_of_pod(drift.place()) {
                continue;
            }
            let repaired = !self.unrepaired_drift.contains(drift) && !self.has_problem_on(drift.place());
            self.count_drift(kind, drift.place(), repaired);
        }
        self.removed_pod_interfaces.clear();
        Ok(())
    }

    /// Counts the interfaces with the agent's program that went down, however briefly. Returns true if the link state of
    /// any such interface changed, so that its program must be verified again.
    pub(super) fn note_flaps(&mut self, events: &[Event]) -> bool {
        let mut must_verify = false;
        for event in events {
            let (index, name, went_down) = match event {
                Event::Down { index, name } | Event::Flapped { index, name } => (index, name, true),
                Event::Up { index, name } => (index, name, false),
                _ => continue,
            };
            if !self.runs_on(*index) {
                continue;
            }
            must_verify = true;
            if went_down && !self.is_of_pod(name) {
                // The program is still attached, so nothing needs a repair.
                let repaired = true;
                self.count_drift(INTERFACE_DOWN, name, repaired);
            }
        }
        must_verify
    }

    /// Pod interfaces are created and removed with their pods, which is not drift.
    fn is_of_pod(&self, interface: &str) -> bool {
        let Facts { nics, addresses, .. } = &self.facts;
        self.removed_pod_interfaces.contains(interface)
            || nics.iter().any(|nic| nic.name == interface && nic_roles::is_of_pod(nic, addresses))
    }

    fn runs_on(&self, index: u32) -> bool {
        let interfaces = self.applied.applied().map_or(&[][..], |applied: &Applied| &applied.interfaces);
        interfaces.iter().any(|interface| interface.ifindex == index && interface.attachment.is_some())
    }

    fn has_problem_on(&self, interface: &str) -> bool {
        let Some(applied) = self.applied.applied() else { return true };
        applied.interfaces.iter().any(|outcome| outcome.name == interface && outcome.problem.is_some())
    }

    fn count_drift(&self, kind: &str, place: &str, repaired: bool) {
        report::drift::count(&self.outputs.telemetry, kind, place, repaired);
    }
}
