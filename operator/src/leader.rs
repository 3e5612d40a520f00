//! Runs the reconciler and the status publisher while this replica is leader, and relays agent events to the leader otherwise.
//!
//! Every replica serves its own agents in either role.

mod relist;
mod signing_key;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use sluice_checkpoint::Risk;
use sluice_distribute::replicas::{AgentEventRouter, LeaderInbox, RelayTransport, RelayedEvent, relay};
use sluice_distribute::{Captures, CheckSteps, Drops, Flows};
use sluice_index::Desired;
use sluice_pki::CertificateAuthority;
use sluice_raft::{Leadership, ProposeError, Raft};
use sluice_telemetry::Watchdog;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::change_trace::ChangeTracker;
use crate::leader::relist::RelistBarrier;
use crate::publish::{Publisher, StatusSink};
use crate::reconciler::mitigations::Decision;
use crate::reconciler::{Inputs, Reconciler};

use crate::fleet_status::FleetStatus;
use crate::fleet_status::diagnose::DiagnoseRequest;
use crate::publish::taint;
use crate::services::ServiceController;
use crate::stored;
use crate::takeover::{Confirmation, Exclusivity};

/// The number of agent events that can wait for the reconciler.
const EVENT_QUEUE: usize = 1024;
/// Marks the events of this replica's own agents. The relays of other replicas are numbered from 1.
const OWN_REPLICA: u64 = 0;
/// A paused task checks this often whether the lease has been renewed.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub struct LeaderLoop {
    pub raft: Raft,
    pub relay_transport: Arc<dyn RelayTransport>,
    pub router: AgentEventRouter,
    pub drops: Drops,
    pub flows: Flows,
    pub captures: Captures,
    pub check_steps: CheckSteps,
    pub desired: watch::Receiver<Arc<Desired>>,
    /// Requests a relist from the source.
    pub relist: watch::Sender<u64>,
    pub confirm_deletion: mpsc::Receiver<()>,
    pub confirm_losses: mpsc::Receiver<Confirmation>,
    /// `None` in directory mode, where only `recover` replaces the plans of a lost store.
    pub exclusivity: Option<Exclusivity>,
    pub diagnose_requests: mpsc::Receiver<DiagnoseRequest>,
    pub decisions: mpsc::Receiver<Decision>,
    pub checkpoint_risk: watch::Receiver<Option<Risk>>,
    /// The watchdog that the reconciler resets while this replica is leader.
    pub watchdog: Watchdog,
    /// The approximate number of nodes that are traced for each change.
    pub traced_nodes: usize,
    pub inbox: watch::Sender<Option<LeaderInbox>>,
    pub fleet_status: watch::Sender<Arc<FleetStatus>>,
    pub writer: Arc<StatusSink>,
    /// `None` unless the readiness taint is enabled.
    pub taint: Option<taint::Settings>,
    /// `None` in directory mode.
    pub services: Option<ServiceController>,
    /// Certifies the key that plans are signed with.
    pub authority: Arc<CertificateAuthority>,
}

impl LeaderLoop {
    /// Alternates between the follower and leader roles until an error occurs.
    ///
    /// # Errors
    /// The store failed, or the CA cannot certify a plan signing key.
    pub async fn run(mut self) -> anyhow::Result<!> {
        loop {
            let leadership = tokio::select! {
                biased;
                leadership = self.raft.lead() => leadership?,
                never = relay(&self.raft, &*self.relay_transport, &self.router, &self.drops, &self.flows, &self.captures, &self.check_steps) => match never {},
            };
            tracing::info!(term = leadership.term(), "this replica became the leader");
            let outcome = self.lead(&leadership).await;
            self.watchdog.disarm();
            self.inbox.send_replace(None);
            // This replica's fleet status is now stale.
            self.fleet_status.send_replace(Arc::default());
            self.writer.retire();
            if let Err(error) = outcome
                && !matches!(error.downcast_ref(), Some(ProposeError::NotLeader))
            {
                return Err(error);
            }
            tracing::info!(term = leadership.term(), "this replica is no longer the leader");
        }
    }

    /// Runs until this replica loses its leadership. All leader tasks pause while the lease is expired, so an overloaded
    /// machine causes a short delay but loses no agent reports.
    async fn lead(&mut self, leadership: &Leadership) -> anyhow::Result<()> {
        let fleet_status = self.fleet_status.clone();
        let (known_nodes_sender, known_nodes) = mpsc::channel(1);
        let mut publisher = Publisher::new(
            self.writer.clone(),
            self.fleet_status.subscribe(),
            self.desired.clone(),
            known_nodes_sender,
        );
        let mut leading = pin!(self.lead_with_quorum(leadership, known_nodes));
        loop {
            tokio::select! {
                biased;
                () = leadership.lapsed() => {}
                outcome = &mut leading => return outcome,
                // A hanging write is cancelled when the lease expires, so that it cannot overwrite a new leader's status.
                () = publisher.run() => return Ok(()),
            }
            // Another replica may be leader now, with a newer status.
            let last_status = fleet_status.send_replace(Arc::default());
            if !leadership.renewed().await {
                return Ok(());
            }
            fleet_status.send_replace(last_status);
            tracing::info!(
                term = leadership.term(),
                "this replica is still the leader after a brief loss of quorum"
            );
        }
    }

    async fn lead_with_quorum(
        &mut self,
        leadership: &Leadership,
        known_nodes: mpsc::Receiver<BTreeSet<String>>,
    ) -> anyhow::Result<()> {
        let index = stored::index::open(leadership).await?;
        let (event_sender, agent_events) = mpsc::channel(EVENT_QUEUE);
        let (local_sender, mut local_events) = mpsc::channel(1);
        let leaderless_for = self.router.leaderless_for();
        let _listening = self.router.listen(local_sender);
        self.inbox.send_replace(Some(LeaderInbox {
            events: event_sender.clone(),
            drops: self.drops.clone(),
            captures: self.captures.clone(),
            check_steps: self.check_steps.clone(),
            flows: self.flows.clone(),
        }));

        let changes = ChangeTracker::new(self.traced_nodes);
        let reconciler = Reconciler::new(
            leadership.clone(),
            index,
            leaderless_for,
            self.fleet_status.clone(),
            self.watchdog.clone(),
            changes,
            self.exclusivity.clone(),
        );

        let (relist_barrier, mut desired) = RelistBarrier::request(self.desired.clone(), &self.relist);
        // The controller has its own task, because its requests would otherwise wait for each plan.
        let mut services = JoinSet::new();
        if let Some(controller) = self.services.clone() {
            let controlling = controller.run(desired.clone(), self.fleet_status.subscribe());
            services.spawn(while_leading(leadership.clone(), controlling));
        }

        let inputs = Inputs {
            desired: &mut desired,
            known_nodes,
            agents: agent_events,
            confirm_deletion: &mut self.confirm_deletion,
            confirm_losses: &mut self.confirm_losses,
            diagnose_requests: &mut self.diagnose_requests,
            checkpoint_risk: self.checkpoint_risk.clone(),
            decisions: &mut self.decisions,
            flows: self.flows.clone(),
        };

        let forwarding = async {
            while let Some(event) = local_events.recv().await {
                if event_sender.send(RelayedEvent::Agent { replica: OWN_REPLICA, event }).await.is_err() {
                    break;
                }
            }
            std::future::pending().await
        };
        let tainting = async {
            match self.taint.clone() {
                Some(settings) => taint::reconcile(settings, self.fleet_status.subscribe()).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            biased;
            reconciled = reconciler.run(inputs) => match reconciled? {},
            never = relist_barrier.follow() => match never {},
            rotated = signing_key::rotate(leadership, &self.authority) => match rotated? {},
            never = forwarding => never,
            never = tainting => match never {},
            Some(ended) = services.join_next() => match ended? {},
        }
    }
}

/// Runs `work` until it is dropped, and pauses it while the lease is expired.
async fn while_leading(leadership: Leadership, work: impl Future<Output = !>) -> ! {
    let mut work = pin!(work);
    loop {
        tokio::select! {
            biased;
            () = leadership.lapsed() => sleep(LEASE_CHECK_INTERVAL).await,
            never = &mut work => match never {},
        }
    }
}
