//! Publishes this node's claims on one link: each change once, and all claims when a peer asks for them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::time::{Duration, Instant};

use crate::claim::{Claim, updated_digest};
use crate::frames::heartbeat::{Heartbeat, MAX_ENTRIES, Page};

/// Limits how often peers can make this node send all its claims.
const RESEND_GAP: Duration = Duration::from_millis(400);

#[derive(Default)]
pub struct OwnClaims {
    /// The claims that this node has sent. A peer that has missed no heartbeat has the same.
    sent: BTreeMap<IpAddr, Claim>,
    digest: u64,
    unsent: BTreeMap<IpAddr, Option<Claim>>,
    is_resend_requested: bool,
    resent_at: Option<Instant>,
    /// The start of the next page, during a resend.
    next_page: Option<Bound<IpAddr>>,
}

impl OwnClaims {
    pub fn set(&mut self, vip: IpAddr, claim: Option<Claim>) {
        if self.sent.get(&vip) == claim.as_ref() {
            self.unsent.remove(&vip);
        } else {
            self.unsent.insert(vip, claim);
        }
    }

    pub fn request_resend(&mut self) {
        self.is_resend_requested = true;
    }

    pub fn has_entries_to_send(&self) -> bool {
        !self.unsent.is_empty() || self.is_resend_requested || self.next_page.is_some()
    }

    /// Returns a heartbeat that has only the digest.
    pub fn summary(&self) -> Heartbeat {
        Heartbeat { digest: self.digest, ..Heartbeat::default() }
    }

    /// Returns a heartbeat with the next changes or the next page, if any are due.
    pub fn next_entries(&mut self, now: Instant) -> Option<Heartbeat> {
        self.take_changes().or_else(|| self.take_page(now))
    }

    fn take_changes(&mut self) -> Option<Heartbeat> {
        let entries: Vec<_> = std::iter::from_fn(|| self.unsent.pop_first()).take(MAX_ENTRIES).collect();
        for &(vip, claim) in &entries {
            let replaced = match claim {
                Some(claim) => self.sent.insert(vip, claim),
                None => self.sent.remove(&vip),
            };
            self.digest = updated_digest(self.digest, vip, replaced, claim);
        }
        (!entries.is_empty()).then(|| Heartbeat { entries, ..self.summary() })
    }

    /// Returns the next page of a resend. It starts a requested resend unless the last one was too recent.
    fn take_page(&mut self, now: Instant) -> Option<Heartbeat> {
        let may_start =
            self.next_page.is_none() && self.resent_at.is_none_or(|resent_at| now >= resent_at + RESEND_GAP);
        if self.is_resend_requested && may_start {
            self.is_resend_requested = false;
            self.resent_at = Some(now);
            self.next_page = Some(Bound::Unbounded);
        }
        let start = self.next_page?;
        let mut rest = self.sent.range((start, Bound::Unbounded)).map(|(vip, claim)| (*vip, Some(*claim)));
        let entries: Vec<_> = rest.by_ref().take(MAX_ENTRIES).collect();
        let page = Page { is_first: start == Bound::Unbounded, is_last: rest.next().is_none() };
        // Pages overlap by one entry, so that together they cover every address.
        self.next_page =
            if page.is_last { None } else { entries.last().map(|(vip, _)| Bound::Included(*vip)) };
        Some(Heartbeat { entries, page: Some(page), ..self.summary() })
    }
}
