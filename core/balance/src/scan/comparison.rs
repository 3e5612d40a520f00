//! Compares the program's records of this node's connections with conntrack.
//!
//! The program does not see every connection end. With a stale record, this node would take a later connection from the same
//! client port away from the backend that has it. Nor has the program recorded the connections that began in a settled slot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_plan::NodePlan;
use sluice_plan::protocol::TCP;

use super::slots::{ActiveSlot, DrainingSlots, Idle};
use crate::assessment::Assessment;
use crate::rings::Flow;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Records,
    Idle,
    /// Records the connections of all slots, because another node may fail while this one has no agent.
    Exit,
}

/// A request to read the kernel's tables. Any thread may run it.
pub struct Scan {
    purpose: Purpose,
    plan: Arc<NodePlan>,
    states: Arc<Assessment>,
    /// The records that conntrack lacked in the previous scan.
    untracked: BTreeSet<u64>,
}

/// The program's records of this node's connections.
#[derive(Default)]
pub struct Records {
    pub seed: u64,
    pub capacity: usize,
    /// Each with whether its connection is recorded as open. The others are opening or closing.
    pub fingerprints: BTreeMap<u64, bool>,
}

/// A running scan.
pub struct Comparison<'a> {
    scan: &'a Scan,
    slots: DrainingSlots<'a>,
    /// The records whose connection has not appeared yet.
    records: Records,
    /// A scan fills only half of the table, so that it displaces none of the program's own records.
    room: usize,
    unrecorded: Vec<u64>,
}

/// The changes to make to the records.
pub struct Edits {
    pub add: Vec<u64>,
    pub remove: Vec<u64>,
}

/// The result of a scan, for the node.
pub struct Scanned {
    pub(super) purpose: Purpose,
    pub(super) untracked: BTreeSet<u64>,
    pub(super) idle: Idle,
}

impl Scan {
    pub(crate) fn new(
        purpose: Purpose,
        plan: &Arc<NodePlan>,
        states: &Arc<Assessment>,
        untracked: BTreeSet<u64>,
    ) -> Scan {
        Scan { purpose, plan: plan.clone(), states: states.clone(), untracked }
    }

    /// Whether the scan maintains the records. A replacement for kube-proxy may forward connections without conntrack.
    pub fn needs_records(&self) -> bool {
        let has_services = self.plan.balancers.parts.iter().any(|part| part.settings.is_service);
        self.purpose != Purpose::Idle
            && self.states.values().any(|state| state.has_kube_proxy || !has_services)
    }

    /// Without `records`, the scan makes no edits.
    pub fn begin(&self, records: Option<Records>) -> Comparison<'_> {
        let slots = match self.purpose {
            Purpose::Idle => DrainingSlots::of(&self.plan, &self.states),
            _ if records.is_none() => DrainingSlots::default(),
            Purpose::Records => DrainingSlots::asked(&self.plan, &self.states),
            Purpose::Exit => DrainingSlots::all(&self.plan, &self.states),
        };
        let records = records.unwrap_or_default();
        let room = (records.capacity / 2).saturating_sub(records.fingerprints.len());
        Comparison { scan: self, slots, records, room, unrecorded: Vec::new() }
    }

    /// Returns the result of a scan that could not read a table.
    pub fn failed(&self) -> Scanned {
        Scanned { purpose: self.purpose, untracked: BTreeSet::new(), idle: Idle::new() }
    }
}

impl Comparison<'_> {
    /// Whether the result depends on the node's connections.
    pub fn needs_connections(&self) -> bool {
        !self.records.fingerprints.is_empty() || !self.slots.is_empty()
    }

    /// Adds a connection from conntrack.
    pub fn note(&mut self, flow: &Flow) {
        let fingerprint = flow.fingerprint(self.records.seed);
        let is_recorded = self.records.fingerprints.remove(&fingerprint) == Some(true);
        self.slots.note(flow);
        if !is_recorded
            && self.unrecorded.len() < self.room
            && flow.protocol == TCP
            && self.slots.slot_of(flow).is_some()
        {
            self.unrecorded.push(fingerprint);
        }
    }

    /// Adds the program's own knowledge, on a node whose CNI may bypass conntrack.
    pub fn note_activity(&mut self, slot: &ActiveSlot) {
        self.slots.note_activity(slot);
    }

    /// A record is removed once conntrack has lacked it in two scans. A connection with a socket on this node needs no record.
    pub fn finish(self) -> (Edits, Scanned) {
        let (remove, untracked): (Vec<u64>, Vec<u64>) = self
            .records
            .fingerprints
            .into_keys()
            .partition(|fingerprint| self.scan.untracked.contains(fingerprint));
        let scanned = Scanned {
            purpose: self.scan.purpose,
            untracked: untracked.into_iter().collect(),
            idle: self.slots.idle(),
        };
        (Edits { add: self.unrecorded, remove }, scanned)
    }
}
