//! Describes what a node runs, and the changes that lead from there to its class.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_crds::Kind;
use sluice_index::{Class, ClassBalancer, Snapshot};
use sluice_policy::{Filter, ObjectRef};

/// The generation of each filter, protection and load balancer in a plan, by uid.
pub type Generations = BTreeMap<String, i64>;

/// The version that a node gets of each policy of its class, at that policy's position in the class.
#[derive(Clone)]
pub struct Selection {
    pub filters: Vec<Option<Arc<Filter>>>,
    balancers: Vec<Option<ClassBalancer>>,
}

/// One step towards the class. The number is a position in it.
#[derive(Clone, Copy)]
pub enum Change {
    /// The newest version of a filter, or of a protection without its standby defences.
    Filter(usize),
    Balancer(usize),
    Defences(usize),
    Mitigation(usize),
}

impl Change {
    pub fn object(self, class: &Class) -> &ObjectRef {
        match self {
            Change::Filter(at) | Change::Defences(at) | Change::Mitigation(at) => &class.filters[at].object,
            Change::Balancer(at) => &class.balancers[at].balancer.object,
        }
    }
}

impl Selection {
    /// Returns the policies that the node runs and the class still has, each in its newest version.
    ///
    /// It leaves out mitigations and standby defences, which must never keep a user's policy off a node.
    pub fn newest_of(running: &Generations, class: &Class) -> Selection {
        let filter = |filter: &Arc<Filter>| {
            let is_kept = running.contains_key(&filter.object.uid) && !is_mitigation(filter);
            is_kept.then(|| without_defences(filter))
        };
        let balancer = |chosen: &ClassBalancer| {
            running.contains_key(&chosen.balancer.object.uid).then(|| chosen.clone())
        };
        Selection {
            filters: class.filters.iter().map(filter).collect(),
            balancers: class.balancers.iter().map(balancer).collect(),
        }
    }

    /// Returns the selection with the running version of each filter.
    ///
    /// The others stay at their newest version. A protection's edit needs no room without its defences, and the index holds back a
    /// load balancer's growth on all nodes, because they share its rings.
    pub fn with_running_filters(
        &self,
        running: &Generations,
        snapshot: &Snapshot,
        lost_versions: &[Arc<Filter>],
    ) -> Selection {
        let mut selection = self.clone();
        for slot in &mut selection.filters {
            let Some(newest) = slot.as_deref() else { continue };
            let generation = running.get(&newest.object.uid);
            if generation == Some(&newest.object.generation) {
                continue;
            }
            let is_running = |version: &&Arc<Filter>| {
                version.object.uid == newest.object.uid && Some(&version.object.generation) == generation
            };
            if let Some(earlier) = snapshot.earlier_filters.iter().chain(lost_versions).find(is_running) {
                *slot = if earlier.has_ended(snapshot.now) { None } else { Some(earlier.clone()) };
            }
        }
        selection
    }

    /// Returns the edits and additions of users' policies. Filters come first, the highest priority first.
    pub fn edits(&self, class: &Class) -> Vec<Change> {
        let is_outdated = |at: &usize| {
            let wanted = &class.filters[*at];
            !is_mitigation(wanted)
                && self.filters[*at].as_ref().is_none_or(|filter| filter.object != wanted.object)
        };
        let mut filters = Vec::from_iter((0..class.filters.len()).filter(is_outdated));
        filters.sort_by_key(|at| Reverse(class.filters[*at].priority));
        let balancers = (0..class.balancers.len()).filter(|at| self.balancers[*at].is_none());
        filters.into_iter().map(Change::Filter).chain(balancers.map(Change::Balancer)).collect()
    }

    /// Returns the standby defences of the selected protections, and then the mitigations, the oldest first.
    pub fn automatic_additions(&self, class: &Class) -> Vec<Change> {
        let positions = 0..class.filters.len();
        let defences = positions
            .clone()
            .filter(|at| class.filters[*at].standby.is_some() && self.filters[*at].is_some());
        let mitigations = positions.filter(|at| is_mitigation(&class.filters[*at]));
        defences.map(Change::Defences).chain(mitigations.map(Change::Mitigation)).collect()
    }

    pub fn with(&self, changes: &[Change], class: &Class) -> Selection {
        let mut selection = self.clone();
        for change in changes {
            match *change {
                Change::Filter(at) => selection.filters[at] = Some(without_defences(&class.filters[at])),
                Change::Defences(at) | Change::Mitigation(at) => {
                    selection.filters[at] = Some(class.filters[at].clone());
                }
                Change::Balancer(at) => selection.balancers[at] = Some(class.balancers[at].clone()),
            }
        }
        selection
    }

    /// Returns the class with only the selected versions.
    pub fn apply_to(&self, class: &Class) -> Class {
        Class {
            filters: self.filters.iter().flatten().cloned().collect(),
            balancers: self.balancers.iter().flatten().cloned().collect(),
            ..class.clone()
        }
    }
}

fn is_mitigation(filter: &Filter) -> bool {
    filter.object.kind == Kind::XdpMitigation.name()
}

fn without_defences(filter: &Arc<Filter>) -> Arc<Filter> {
    if filter.standby.is_none() {
        return filter.clone();
    }
    Arc::new(Filter { standby: None, ..Filter::clone(filter) })
}
