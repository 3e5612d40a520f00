//! Totals of the protection tasks since this replica became the leader.

use std::sync::atomic::{AtomicU64, Ordering};

use sluice_plan::Webhook;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub struct ProtectionCounters {
    pub samples_received: Counter,
    /// The samples that agents report as lost, and the datagrams for which the queue had no room.
    pub samples_lost: Counter,
    /// Samples beyond their sender's limit, or with an impossible sampling rate or length.
    pub samples_rejected: Counter,
    /// Samples without an IP packet in a form that the decoder knows.
    pub samples_unreadable: Counter,
    pub datagrams_invalid: Counter,
    /// Datagrams from an address that `sflow.senders` does not list.
    pub datagrams_unlisted: Counter,
    /// Batches that the detector was too slow to read.
    pub batches_skipped: Counter,
    pub webhooks_sent: Counter,
    pub webhooks_failed: Counter,
    pub webhook_errors: WebhookErrors,
}

/// The webhooks whose last message was lost, each with the reason.
#[derive(Debug, Default)]
pub struct WebhookErrors(watch::Sender<Vec<(Webhook, String)>>);

impl WebhookErrors {
    pub fn record(&self, webhook: &Webhook, result: &Result<(), String>) {
        self.0.send_modify(|errors| {
            errors.retain(|(other, _)| other != webhook);
            errors.extend(result.clone().err().map(|error| (webhook.clone(), error)));
        });
    }

    pub fn of(&self, webhook: &Webhook) -> Option<String> {
        self.0.borrow().iter().find(|(other, _)| other == webhook).map(|(_, error)| error.clone())
    }
}

#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
