//! Periodically re-reads the address sets in the kernel to verify their contents.
//!
//! Their maps are frozen and read-only to programs, so they should never change. The audit checks that assumption.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Datapath;
use crate::error::Result;
use crate::sets::KernelSet;

/// Schedules the audit one set at a time, so that many large sets do not block the data plane's thread.
#[derive(Default)]
pub struct AuditCursor {
    read: BTreeMap<String, Instant>,
}

impl AuditCursor {
    /// Returns the least recently read set, if half of `period` has passed since that read. The other half
    /// leaves time to read the remaining sets within the period. A new set counts as read, because its
    /// creation includes a read-back.
    fn next<'a>(
        &mut self,
        sets: impl Iterator<Item = &'a String> + Clone,
        period: Duration,
        now: Instant,
    ) -> Option<&'a String> {
        self.read.retain(|name, _| sets.clone().any(|set| set == name));
        for set in sets.clone() {
            self.read.entry(set.clone()).or_insert(now);
        }
        let next = sets.min_by_key(|set| self.read[*set])?;
        let last = self.read.get_mut(next)?;
        (now.duration_since(*last) >= period / 2).then(|| {
            *last = now;
            next
        })
    }
}

impl Datapath {
    /// Verifies every byte of the next set that is due. Frequent calls cover all sets within `period`.
    ///
    /// An altered set is rebuilt from its contents. [`Datapath::drift`] reports it until
    /// [`Datapath::interfaces_changed`] installs the new maps.
    pub fn recheck_sets(&mut self, period: Duration, now: Instant) -> Result<()> {
        let Some(name) = self.audit.next(self.sets.keys(), period, now).cloned() else { return Ok(()) };
        let Some(set) = self.sets.get(&name) else { return Ok(()) };
        if set.is_intact()? {
            return Ok(());
        }
        let rebuilt = KernelSet::make_without(set.hash(), set.contents().clone(), set.expired().clone())?;
        self.altered.insert(name.clone());
        self.sets.insert(name, Arc::new(rebuilt));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
