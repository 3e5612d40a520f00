//! Decides when one agent is sent a capture lease.

use sluice_proto::v1::CaptureLease;
use tokio::sync::watch;

use super::{Readers, assigned};

/// How long an agent captures without a renewal.
const LEASE_MS: u32 = 15_000;

pub struct Lessor {
    readers: watch::Receiver<Readers>,
    /// The last lease on this stream started or renewed a capture.
    is_leased: bool,
    is_due: bool,
}

impl Lessor {
    pub(super) fn new(mut readers: watch::Receiver<Readers>) -> Lessor {
        readers.mark_changed();
        Lessor { readers, is_leased: false, is_due: false }
    }

    /// Waits until any capture starts, is renewed or ends.
    pub async fn changed(&mut self, node: &str) {
        if self.readers.changed().await.is_err() {
            return std::future::pending().await;
        }
        self.is_due = self.is_leased || assigned(&self.readers.borrow(), node).is_some();
    }

    pub fn is_due(&self) -> bool {
        self.is_due
    }

    /// Returns the lease that is due.
    pub fn next(&mut self, node: &str) -> Option<CaptureLease> {
        if !self.is_due {
            return None;
        }
        self.is_due = false;

        let readers = self.readers.borrow();
        let order = assigned(&readers, node);
        self.is_leased = order.is_some();
        Some(match order {
            Some(order) => CaptureLease { id: order.id, for_ms: LEASE_MS, options: order.options.clone() },
            None => CaptureLease::default(),
        })
    }
}
