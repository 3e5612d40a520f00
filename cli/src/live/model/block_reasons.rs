//! Remembers why the block list has each source that it drops.

use std::collections::HashMap;

use sluice_policy::BLOCK_LIST;
use sluice_proto::v1::AddressReport;

use crate::live::view::{Source, Sources};

/// A reason is looked up again after this time, because a new block may have replaced the old one.
const LIFETIME_MS: i64 = 60_000;

/// By address, as the view writes it.
#[derive(Default)]
pub struct BlockReasons(HashMap<String, Lookup>);

struct Lookup {
    reason: Option<String>,
    answered_ms: i64,
}

impl BlockReasons {
    /// Returns the blocked addresses whose reason is unknown or old.
    pub fn missing(&self, now_ms: i64, sources: Sources) -> Vec<String> {
        let is_current = |source: &Source| {
            self.0.get(&source.source).is_some_and(|lookup| now_ms - lookup.answered_ms < LIFETIME_MS)
        };
        let blocked = sources.addresses.into_iter().filter(|source| source.policy == BLOCK_LIST);
        blocked.filter(|source| !is_current(source)).map(|source| source.source).collect()
    }

    pub fn add(&mut self, now_ms: i64, address: String, report: AddressReport) {
        let mut comments = report.listings.into_iter().map(|listing| listing.comment);
        let reason = comments.find(|comment| !comment.is_empty());
        self.0.insert(address, Lookup { reason, answered_ms: now_ms });
    }

    pub fn forget_before(&mut self, time_ms: i64) {
        self.0.retain(|_, lookup| lookup.answered_ms >= time_ms);
    }

    pub fn fill(&self, mut sources: Sources) -> Sources {
        for source in sources.addresses.iter_mut().chain(&mut sources.earlier) {
            if source.policy == BLOCK_LIST {
                source.reason = self.0.get(&source.source).and_then(|lookup| lookup.reason.clone());
            }
        }
        sources
    }
}
