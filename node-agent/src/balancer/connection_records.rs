//! Keeps the program's records of this node's connections equal to conntrack, and expires the records of SYNs.
//!
//! The program does not see every connection end. With a stale record, this node would take a later connection from the same
//! client port away from the backend that has it. Nor has it recorded the connections that are older than their slot's drain. This
//! node is asked about those while another backend of the slot is silent.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use sluice_datapath::{ConnectionRecords, HandshakeAges, tracked_connections};
use sluice_plan::NodePlan;
use sluice_plan::protocol::TCP;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::assessment::Assessment;
use super::last_failure::LastFailure;
use super::scan_pause::with_pause;
use super::service_states::{DrainingSlots, flow_of};
use crate::datapath_thread::DatapathHandle;

const INTERVAL: Duration = Duration::from_secs(5);
/// The agent adds records only up to this number, so that they displace none that the program has made.
const MAX_RECORDS: usize = sluice_abi::MAX_CONNECTIONS as usize / 2;
/// TCP repeats a SYN-ACK after 1 and 3 s, so a handshake that a failover interrupts ends within this time.
const HANDSHAKE_SECONDS: u32 = 4;
/// The longest wait for the last scan. The chart gives the agent 10 s to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Expires the records of SYNs that no second packet has followed. Runs until the data plane's thread exits.
///
/// A backend may drop a SYN, and the client's next one may reach another backend. If the slot returned, the first backend would claim
/// that connection and reset it. This needs no conntrack, which a CNI may bypass and which is slow to read on a busy node.
pub async fn expire_handshakes(kernel: DatapathHandle) -> anyhow::Result<()> {
    let (mut ages, mut last_failure) = (HandshakeAges::default(), LastFailure::default());
    loop {
        sleep(Duration::from_secs(1)).await;
        let Some(handshakes) = kernel.call(|datapath| datapath.handshakes()).await? else {
            kernel.clone().until(|datapath| datapath.handshakes().is_some()).await;
            continue;
        };
        let expired;
        (expired, ages) =
            spawn_blocking(move || (handshakes.expire(&mut ages, HANDSHAKE_SECONDS), ages)).await?;
        last_failure.note(expired.context("cannot expire the records of SYNs"));
    }
}

#[derive(Clone)]
pub struct RecordKeeper {
    pub kernel: DatapathHandle,
    pub plan: watch::Receiver<Arc<NodePlan>>,
    pub assessment: watch::Receiver<Arc<Assessment>>,
}

impl RecordKeeper {
    /// Compares the records with conntrack until the data plane's thread ends.
    pub async fn run(mut self) -> anyhow::Result<()> {
        let (mut untracked, mut pause, mut last_failure) =
            (BTreeSet::new(), INTERVAL, LastFailure::default());
        let mut silent = BTreeSet::new();
        loop {
            tokio::select! {
                () = sleep(pause) => {}
                () = falls_silent(&mut self.assessment, &mut silent) => {}
            }
            let before = std::mem::take(&mut untracked);
            let Some(records) = self.tracked_records().await? else { continue };
            let (plan, states) = (self.plan.borrow().clone(), self.assessment.borrow().clone());
            let scan = move || sweep(&records, &before, &DrainingSlots::asked(&plan, &states));
            let swept;
            (swept, pause) = spawn_blocking(move || with_pause(INTERVAL, scan)).await?;
            last_failure
                .note(swept.map(|now| untracked = now).context("cannot update the records of connections"));
        }
    }

    /// Records all connections of Services, because another node may become unreachable while this one has no agent.
    pub async fn prepare_exit(&self) {
        if self.has_services()
            && let Err(error) = timeout(EXIT_TIMEOUT, self.record_all()).await.map_err(Into::into).flatten()
        {
            tracing::warn!(%error, "cannot record this node's connections before the agent exits");
        }
    }

    /// The program starts recording before the scan, so that no connection falls between the two.
    async fn record_all(&self) -> anyhow::Result<()> {
        self.kernel.call(|datapath| datapath.record_all_slots()).await??;
        let Some(records) = self.tracked_records().await? else { return Ok(()) };
        let (plan, states) = (self.plan.borrow().clone(), self.assessment.borrow().clone());
        spawn_blocking(move || sweep(&records, &BTreeSet::new(), &DrainingSlots::all(&plan, &states)))
            .await??;
        Ok(())
    }

    fn has_services(&self) -> bool {
        self.plan.borrow().balancers.parts.iter().any(|part| part.settings.is_service)
    }

    /// Returns the records if conntrack knows all of their connections.
    async fn tracked_records(&self) -> anyhow::Result<Option<ConnectionRecords>> {
        // A replacement for kube-proxy may forward connections without conntrack.
        let has_services = self.has_services();
        if !self.assessment.borrow().values().any(|state| state.has_kube_proxy || !has_services) {
            return Ok(None);
        }
        // The same holds for a CNI's eBPF program, even while kube-proxy runs beside it or the CNI answers on its port.
        self.kernel
            .call(|datapath| datapath.own_connection_records().filter(|_| datapath.active_slots().is_none()))
            .await
    }
}

/// Waits until a backend that is not in `known` stops answering. Keeps `known` up to date.
async fn falls_silent(assessment: &mut watch::Receiver<Arc<Assessment>>, known: &mut BTreeSet<IpAddr>) {
    let has_new = |states: &Arc<Assessment>| {
        let before =
            std::mem::replace(known, states.values().flat_map(|state| state.silent.clone()).collect());
        !known.is_subset(&before)
    };
    if assessment.wait_for(has_new).await.is_err() {
        std::future::pending().await
    }
}

/// Removes the records that are missing from conntrack now and were missing `before`. Returns those that are newly
/// missing. Adds records for the unrecorded connections in the `draining` slots. A closing record does not count, because
/// it may belong to an earlier connection with the same ports. A connection with a socket on this node needs no record.
fn sweep(
    records: &ConnectionRecords,
    before: &BTreeSet<u64>,
    draining: &DrainingSlots,
) -> io::Result<BTreeSet<u64>> {
    let (mut untracked, mut unrecorded) = (records.fingerprints()?, Vec::new());
    let room = MAX_RECORDS.saturating_sub(untracked.len());
    if !untracked.is_empty() || !draining.is_empty() {
        tracked_connections(|connection| {
            let fingerprint = flow_of(&connection).fingerprint(records.seed);
            let is_wanted = || connection.protocol == TCP && draining.slot_of(&connection).is_some();
            if untracked.remove(&fingerprint) != Some(true) && unrecorded.len() < room && is_wanted() {
                unrecorded.push(fingerprint);
            }
        })?;
    }
    let untracked: BTreeSet<u64> = untracked.into_keys().collect();
    untracked.intersection(before).try_for_each(|fingerprint| records.remove(*fingerprint))?;
    unrecorded.into_iter().try_for_each(|fingerprint| records.add(fingerprint))?;
    Ok(&untracked - before)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;
    use crate::balancer::assessment::BalancerState;
    use crate::balancer::node_view::fixtures::{BACKEND, ip};

    #[test]
    fn a_backend_that_stops_answering_again_starts_another_sweep() {
        let states =
            |silent| Arc::new([(String::new(), BalancerState { silent, ..Default::default() })].into());
        let ((sender, mut assessment), mut known) = (watch::channel(states(vec![])), [ip(BACKEND)].into());
        let mut waiting = pin!(falls_silent(&mut assessment, &mut known));
        for (silent, expected) in [(vec![ip(BACKEND)], false), (vec![], false), (vec![ip(BACKEND)], true)] {
            sender.send_replace(states(silent));
            assert_eq!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready(), expected);
        }
    }
}
