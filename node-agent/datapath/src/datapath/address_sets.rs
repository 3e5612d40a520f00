//! Holds the address sets of the active plan and of the next one, and audits their contents in the kernel.
//!
//! Their maps are frozen and read-only to programs, so they should never change. The audit checks that assumption.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sluice_plan::NodePlan;

use super::drift::Drift;
use super::set_audit::AuditCursor;
use crate::error::Result;
use crate::sets::{self, KernelSet, KernelSets, SetSlots};
use crate::slots::SlotTable;

#[derive(Default)]
pub struct AddressSets {
    active: KernelSets,
    /// The sets offered for the next plan.
    offered: KernelSets,
    audit: AuditCursor,
    /// The sets that failed the audit, until their rebuilt maps are installed.
    altered: BTreeSet<String>,
}

impl AddressSets {
    pub fn active(&self) -> &KernelSets {
        &self.active
    }

    pub fn offer(&mut self, sets: KernelSets) {
        self.offered = sets;
    }

    pub fn discard_offer(&mut self) {
        self.offered.clear();
    }

    /// Returns the plan's sets. An offered set replaces an active set of the same name.
    pub fn of_plan(&self, plan: &NodePlan) -> Result<KernelSets> {
        let mut available = self.active.clone();
        available.extend(self.offered.clone());
        sets::of_plan(plan, &available)
    }

    /// Takes the installed sets of a plan that has become active.
    pub fn commit(&mut self, sets: KernelSets) {
        self.active = sets;
        self.altered.clear();
        self.offered.clear();
    }

    /// Verifies the next set that is due, and rebuilds it if it was altered.
    pub fn audit_next(&mut self, period: Duration, now: Instant) -> Result<()> {
        let Some(name) = self.audit.next(self.active.keys(), period, now).cloned() else { return Ok(()) };
        let Some(set) = self.active.get(&name) else { return Ok(()) };
        if set.is_intact()? {
            return Ok(());
        }
        let rebuilt = KernelSet::make_without(set.hash(), set.contents().clone(), set.expired().clone())?;
        self.altered.insert(name.clone());
        self.active.insert(name, Arc::new(rebuilt));
        Ok(())
    }

    /// Reports the altered sets, and the first set that is not at its place.
    pub fn drift(&self, slots: &SetSlots<'_>, places: &SlotTable) -> Vec<Drift> {
        let mut drift: Vec<Drift> =
            self.altered.iter().map(|set| Drift::AlteredSet { set: set.clone() }).collect();
        let lost = match slots.lost(&self.active, places) {
            Ok(lost) => lost,
            // If the outer map cannot be read, treat its sets as lost.
            Err(_) => self.active.keys().next().map(String::as_str),
        };
        if let Some(set) = lost
            && !self.altered.contains(set)
        {
            drift.push(Drift::OtherSet { set: set.to_owned() });
        }
        drift
    }
}
