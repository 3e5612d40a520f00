//! Schedules the audit that rereads the address sets in the kernel.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Schedules the audit one set at a time, so that many large sets do not block the data plane's thread.
#[derive(Default)]
pub struct AuditCursor {
    last_read: BTreeMap<String, Instant>,
}

impl AuditCursor {
    /// Returns the least recently read set, if half of `period` has passed since that read. The other half
    /// leaves time to read the remaining sets within the period. A new set counts as read, because its
    /// creation includes a read-back.
    pub fn next<'a>(
        &mut self,
        sets: impl Iterator<Item = &'a String> + Clone,
        period: Duration,
        now: Instant,
    ) -> Option<&'a String> {
        self.last_read.retain(|name, _| sets.clone().any(|set| set == name));
        for set in sets.clone() {
            self.last_read.entry(set.clone()).or_insert(now);
        }
        let next = sets.min_by_key(|set| self.last_read[*set])?;
        let last_read = self.last_read.get_mut(next)?;
        if now.duration_since(*last_read) < period / 2 {
            return None;
        }
        *last_read = now;
        Some(next)
    }
}

#[cfg(test)]
mod tests;
