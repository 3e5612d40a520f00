//! Removes the records of connections that have ended.
//!
//! The program does not see every connection end. With a stale record, this node would take a later connection from the same
//! client port away from the backend that has it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use sluice_datapath::{ConnectionRecords, tracked_connections};
use sluice_plan::NodePlan;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::assessment::Assessment;
use super::last_failure::LastFailure;
use super::service_states::{SCAN_BACKOFF_FACTOR, flow_of};
use crate::datapath_thread::DatapathHandle;

const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the data plane's thread ends.
pub async fn run(
    kernel: DatapathHandle,
    plan: watch::Receiver<Arc<NodePlan>>,
    assessment: watch::Receiver<Arc<Assessment>>,
) -> anyhow::Result<()> {
    let (mut untracked, mut pause, mut last_failure) = (BTreeSet::new(), INTERVAL, LastFailure::default());
    loop {
        sleep(pause).await;
        let before = std::mem::take(&mut untracked);
        // A replacement for kube-proxy may forward connections without conntrack.
        let has_services = plan.borrow().balancers.parts.iter().any(|part| part.settings.is_service);
        if !assessment.borrow().values().any(|state| state.has_kube_proxy || !has_services) {
            continue;
        }
        // The same holds for a CNI's eBPF program, even while kube-proxy runs beside it or the CNI answers on its port.
        let tracked = kernel
            .call(|datapath| datapath.own_connection_records().filter(|_| datapath.active_slots().is_none()));
        let Some(records) = tracked.await? else {
            continue;
        };
        let begun = Instant::now();
        let swept = spawn_blocking(move || sweep(&records, &before)).await?;
        last_failure
            .note(swept.map(|now| untracked = now).context("cannot remove the records of ended connections"));
        pause = INTERVAL.max(begun.elapsed() * SCAN_BACKOFF_FACTOR);
    }
}

/// Removes the records that conntrack lacks now and lacked `before`, and returns the others that it lacks. A connection with a
/// socket on this node needs no record.
fn sweep(records: &ConnectionRecords, before: &BTreeSet<u64>) -> io::Result<BTreeSet<u64>> {
    let mut untracked = records.fingerprints()?;
    if !untracked.is_empty() {
        tracked_connections(|connection| {
            _ = untracked.remove(&flow_of(&connection).fingerprint(records.seed))
        })?;
    }
    untracked.intersection(before).try_for_each(|fingerprint| records.remove(*fingerprint))?;
    Ok(&untracked - before)
}
