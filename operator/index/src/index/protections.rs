//! Adds the filters that are derived from protections and their mitigations.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_address_set::AddressSet;
use sluice_plan::Standby;
use sluice_policy::{Filter, Protection, StandbyDecisions};

use super::Index;
use crate::cluster_addresses;
use crate::entry::IndexEntry;
use crate::sets::Sets;
use crate::upstream::UpstreamRequest;
use crate::version_assignment::Versions;

impl Index {
    /// Returns the active version of each protection.
    pub fn protections(&self) -> impl Iterator<Item = &Protection> {
        self.state.entries.values().filter_map(IndexEntry::protection)
    }

    /// Activates the newest version of each protection, unless only the earlier one has the contents of its `neverDrop` sets.
    pub(super) fn activate_protections(&mut self) {
        let sets = &self.sets;
        for entry in self.state.entries.values_mut() {
            let must_wait =
                entry.newest_protection().is_some_and(|newest| !has_never_drop_sets(newest, sets));
            entry.earlier_protection.take_if(|earlier| !must_wait || !has_never_drop_sets(earlier, sets));
        }
    }

    /// Replaces the filters of mitigations. They bypass rollouts and the mass-deletion guard.
    pub fn set_mitigations(&mut self, filters: Vec<Arc<Filter>>) {
        self.mitigations = filters;
    }

    /// Replaces the announcements of mitigations.
    pub fn set_escalations(&mut self, requests: Vec<UpstreamRequest>) {
        self.escalations = requests;
    }

    /// Confines mitigations, by uid, to at most one node each.
    pub fn confine_mitigations(&mut self, nodes: BTreeMap<String, Option<String>>) {
        self.confined_mitigations = nodes;
    }

    /// Returns the addresses of the nodes, the pods and the control plane.
    pub fn cluster_addresses(&self) -> AddressSet {
        cluster_addresses::addresses(&self.state.fleet, &self.desired, &self.nodes().collect::<Vec<_>>())
    }

    /// Sets the users' decisions, by protection uid. During a pause, nodes arm no defence.
    pub fn steer_standby(&mut self, decisions: BTreeMap<String, StandbyDecisions>, is_paused: bool) {
        self.standby_decisions = decisions;
        self.is_paused = is_paused;
    }

    /// Returns the settings of a protection's defences. Returns `None` while a `neverDrop` set is missing, so that nodes drop nothing.
    pub(super) fn standby(&self, protection: &Protection) -> Option<Standby> {
        if !has_never_drop_sets(protection, &self.sets) {
            return None;
        }
        let decisions = self.standby_decisions.get(&protection.object.uid).cloned().unwrap_or_default();
        let decisions = StandbyDecisions { is_paused: self.is_paused, ..decisions };
        Some(protection.standby(self.state.fleet.sampling.max_samples_per_second, decisions))
    }

    /// Returns the sampling filter of each protection, and the filters of the mitigations.
    pub(super) fn derived_filters(&self) -> impl Iterator<Item = Versions<'_>> {
        let sampling = self.protections().map(|protection| {
            Arc::new(Filter {
                standby: self.standby(protection).map(Box::new),
                ..protection.sampling_filter()
            })
        });
        // A mitigation waits for its `neverDrop` sets. Nodes treat an unloaded set as empty, so it would exempt no address.
        let has_sets =
            |filter: &&Arc<Filter>| filter.sets().all(|name| !self.state.unloaded_sets.contains(name));
        let mitigations = self.mitigations.iter().filter(has_sets).cloned().map(|filter| {
            match self.confined_mitigations.get(&filter.object.uid) {
                Some(node) => Versions::OnNode(filter, node.as_deref()),
                None => Versions::One(filter),
            }
        });
        sampling.map(Versions::One).chain(mitigations)
    }
}

fn has_never_drop_sets(protection: &Protection, sets: &Sets) -> bool {
    protection.never_drop_sets.iter().all(|name| sets.contents().any(|(loaded, _)| loaded == name))
}
