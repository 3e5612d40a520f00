//! The agent's main event loop, which applies plans, reacts to host events and samples counters.
//!
//! It handles one event at a time, so its state needs no locks.

pub mod apply;
mod channels;
mod confirm_timeout;
mod disk_fault;
mod drift;
mod expiry;
mod host_events;
mod initial_state;
mod link_resets;
mod replies;
mod slipped_connections;
mod state;
mod update_hold;

pub use channels::{Inputs, Outputs};
pub use initial_state::{RestoredPlan, Started, endpoints};

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use sluice_client::{AppliedVersion, Dialling};
use sluice_datapath::Drift;
use sluice_netdev::{Facts, Netlink, Snapshot};
use sluice_plan::NodePlan;
use sluice_proto::v1::{NodeFacts, PlanSummary};
use state::AppliedState;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::Span;

use self::update_hold::UpdateHold;
use crate::balancer::NodeView;
use crate::datapath_thread::{CHECK_INTERVAL, DatapathHandle};
use crate::host::known_devices::KnownDevices;
use crate::host::late_interfaces::LateInterfaces;
use crate::host::resolvers::resolvers;
use crate::host::ssh_ports::SshPorts;
use crate::host::{interfaces, node_facts, pods};
use crate::plan::commit_confirm::Confirmation;
use crate::plan::policies::Policies;
use crate::plan::schedule;
use crate::plan::unverified::UnverifiedPlan;
use crate::report::counters;
use crate::report::plan_summary;
use crate::steering::{Node, Steering};
use crate::storage::keys::OPERATORS;
use crate::storage::shard_store::DiskShardStore;
use crate::store::Store;
use crate::watched::send_if_changed;

/// The interval for polling the NICs, because their drop counters change without an event.
const FACTS_INTERVAL: Duration = Duration::from_secs(5);
/// Every byte of each address set is read again within this time.
const SET_RECHECK_PERIOD: Duration = Duration::from_secs(60);
/// The active plan is read back and repaired this often, even if no change was detected.
const VERIFY_INTERVAL: Duration = Duration::from_secs(30);
/// Heartbeats are ignored for this long after a plan is applied. One that was already in flight does not prove
/// connectivity. A replica that the plan has cut off along with this node also keeps sending them until it detects the
/// loss of its leader.
const SETTLE_TIME: Duration = Duration::from_secs(3);

pub struct Engine {
    datapath: DatapathHandle,
    store: Arc<Store>,
    shards: Arc<DiskShardStore>,
    netlink: Netlink,
    facts: Facts,
    devices: KnownDevices,
    late_interfaces: LateInterfaces,
    /// The last attempt to read the facts failed, so they may be outdated.
    facts_are_stale: bool,
    /// The programs or the relevant interfaces may have changed since the last check for drift.
    needs_follow_up: bool,
    /// The XDP program of each selected interface at that check.
    seen_programs: Vec<Option<u32>>,
    /// Pods' interfaces have changed since the facts were read.
    has_unread_pods: bool,
    ssh_ports: SshPorts,
    /// Detected drift whose repair has no result yet.
    detected_drift: Vec<Drift>,
    /// Drift that the last repair did not fix.
    unrepaired_drift: Vec<Drift>,
    /// Interfaces that were removed with their pods. `note_drift` clears the set.
    removed_pod_interfaces: BTreeSet<String>,
    applied: AppliedState,
    policies: Policies,
    /// The plan that the attached programs run until the operator sends one.
    unverified_plan: Option<UnverifiedPlan>,
    deferred: Option<apply::DeferredPlan>,
    confirmation: Option<Confirmation>,
    confirm_timer: confirm_timeout::ConfirmTimer,
    /// The earliest time to retry a plan switch that failed or was postponed.
    expiry_retry_at: Instant,
    entry_expiry: expiry::EntryExpiry,
    /// Heartbeats that arrive before this time do not confirm the active plan.
    settled_at: Instant,
    operators: Vec<SocketAddr>,
    /// The node's addresses, as last passed to the data plane.
    addresses: BTreeSet<IpAddr>,
    /// Interfaces of the default routes.
    default_routes: BTreeSet<u32>,
    /// Next hops of the default routes.
    gateways: BTreeSet<IpAddr>,
    resolvers: BTreeSet<IpAddr>,
    /// Limit on the total [`Manifest::weight`](sluice_address_set::Manifest::weight) of all address sets.
    set_prefixes: u64,
    outputs: Outputs,
    steering: Steering,
    replies: replies::Replies,
    turn_request: Option<link_resets::TurnRequest>,
    /// The tracing span of the update that is being applied.
    span: Span,
}

impl Engine {
    /// `snapshot` is the initial state of the interface watch.
    pub async fn new(
        started: Started,
        shards: Arc<DiskShardStore>,
        snapshot: &Snapshot,
        set_prefixes: u64,
        outputs: Outputs,
        steering: Steering,
    ) -> Engine {
        let Started { datapath, store, netlink, facts, operators, restored, confirmation, .. } = started;
        let applied = AppliedState::at_startup(restored);
        let addresses = interfaces::addresses(&facts, &applied.plan);
        let late_interfaces = if started.has_booted {
            LateInterfaces::after_boot(applied.plan.filters.parts.iter().map(|part| part.policy.clone()))
        } else {
            LateInterfaces::default()
        };
        let default_routes = snapshot.default_routes.clone();
        let mut engine = Engine {
            datapath,
            policies: Policies::read(&store),
            store,
            shards,
            netlink,
            facts,
            devices: started.devices,
            late_interfaces,
            facts_are_stale: false,
            needs_follow_up: false,
            seen_programs: Vec::new(),
            has_unread_pods: false,
            ssh_ports: SshPorts::find(),
            detected_drift: Vec::new(),
            unrepaired_drift: Vec::new(),
            removed_pod_interfaces: BTreeSet::new(),
            applied,
            unverified_plan: started.unverified_plan,
            deferred: None,
            confirmation,
            confirm_timer: confirm_timeout::ConfirmTimer::default(),
            expiry_retry_at: Instant::now(),
            entry_expiry: expiry::EntryExpiry::default(),
            settled_at: Instant::now(),
            operators,
            addresses,
            default_routes,
            gateways: snapshot.gateways.clone(),
            resolvers: resolvers(),
            set_prefixes,
            outputs,
            steering,
            replies: replies::Replies::default(),
            turn_request: None,
            span: Span::none(),
        };
        engine.report_rollback();
        engine.outputs.plan.send_replace(engine.applied.plan.clone());
        engine.publish().await;
        engine
    }

    /// Runs until `stop` is cancelled. The active plan stays enforced afterwards.
    ///
    /// # Errors
    /// The data plane's thread or the interface watch has stopped. The process must then restart.
    pub async fn run(mut self, mut inputs: Inputs, stop: CancellationToken) -> anyhow::Result<()> {
        // The interfaces may have changed between the first read and the start of the watch.
        self.rescan().await?;
        // Read the counters before connecting. The operator treats counts that the first report lacks as new traffic.
        self.sample().await?;

        let mut sample = ticks(inputs.report_interval);
        let mut refresh = ticks(FACTS_INTERVAL);
        let mut follow_up = ticks(CHECK_INTERVAL);
        let mut drift_found = std::pin::pin!(self.datapath.clone().until(drift::has_drift));
        let mut verify = ticks(VERIFY_INTERVAL);
        verify.reset();
        let mut update_hold = None::<UpdateHold>;

        loop {
            inputs.watchdog.beat();
            let confirm_deadline = self.confirm_deadline();
            let next_expiry = self.next_expiry();
            update_hold = update_hold.and_then(|hold| hold.next(Instant::now()));
            tokio::select! {
                biased;
                () = stop.cancelled() => return self.save_state().await,
                Some(dialling) = inputs.dialling.recv() => self.allow_operators(dialling).await?,
                Some(update) = inputs.updates.recv(), if update_hold.is_none() => {
                    self.update(update).await?;
                    update_hold = Some(UpdateHold::starting_at(Instant::now()));
                }
                Ok(()) = inputs.last_heartbeat.changed() => {
                    let heartbeat_at = *inputs.last_heartbeat.borrow_and_update();
                    let granted = *inputs.granted_turn.borrow();
                    self.on_heartbeat(heartbeat_at).await?;
                    self.advance_turn(granted, heartbeat_at).await?;
                }
                () = sleep_until(confirm_deadline.unwrap_or_else(Instant::now)), if confirm_deadline.is_some() => {
                    self.on_confirm_timeout().await?;
                }
                () = sleep_until(next_expiry.unwrap_or_else(Instant::now)), if next_expiry.is_some() => {
                    let are_mitigations_needed = *inputs.are_mitigations_needed.borrow();
                    self.on_expiry(are_mitigations_needed).await?;
                }
                Some(done) = inputs.reapply.recv() => {
                    self.verify().await?;
                    _ = done.send(());
                }
                Ok(()) = inputs.health.changed() => self.publish_health(&inputs.health.borrow_and_update()),
                () = &mut drift_found => {
                    self.repair_drift().await?;
                    drift_found.set(self.datapath.clone().until(drift::has_drift));
                }
                _ = follow_up.tick(), if self.is_unsettled() => self.follow_up().await?,
                _ = sample.tick() => self.sample().await?,
                _ = refresh.tick() => {
                    self.save_state().await?;
                    self.ssh_ports.reread_configuration();
                    self.refresh().await;
                    self.retry().await?;
                    self.retry_deferred().await?;
                    self.publish_verdicts().await;
                }
                _ = verify.tick() => {
                    self.ssh_ports = SshPorts::find();
                    self.verify().await?;
                }
                changes = inputs.changes.recv() => {
                    self.on_host_event(changes.context("the interface watch has stopped")?).await?;
                }
                // No other event is ready, so the next update need not wait.
                () = std::future::ready(()), if update_hold.is_some() => update_hold = None,
            }
        }
    }

    /// Adds the operator's addresses to the failsafe before the client connects. Replies on an open connection remain allowed.
    async fn allow_operators(&mut self, dialling: Dialling) -> anyhow::Result<()> {
        if self.operators != dialling.endpoints {
            self.operators.clone_from(&dialling.endpoints);
            if let Err(error) = self.store.put(OPERATORS, &self.operators) {
                tracing::warn!(%error, "cannot store the operator's addresses");
            }
        }
        let peers = endpoints(&self.operators);
        if let Err(error) = self.datapath.call(move |datapath| datapath.set_control_peers(peers)).await? {
            tracing::error!(%error, "cannot add the operator to the failsafe; a policy may drop its replies");
        }
        // Offloaded filters have their own copy of the failsafe.
        self.publish_verdicts().await;
        // The receiver is gone if the client has stopped waiting.
        _ = dialling.allowed.send(());
        Ok(())
    }

    /// Reads the data plane's counters, and publishes them as telemetry.
    async fn sample(&mut self) -> anyhow::Result<()> {
        let read = self.datapath.call(|datapath| {
            let counters = datapath.counters()?;
            let stats = datapath.stats()?;
            let exceptions = datapath.exceptions()?;
            let unmarked = datapath.detect_unmarked()?;
            Ok::<_, sluice_datapath::Error>((counters, stats, exceptions, unmarked))
        });
        let has_unmarked_packets = match read.await? {
            Ok((counters, stats, exceptions, unmarked)) => {
                self.outputs.telemetry.send_modify(|telemetry| {
                    telemetry.counters = counters::counters(&counters);
                    telemetry.counters.extend(self.steering.counters());
                    telemetry.measured_at = schedule::now();
                    telemetry.stats = counters::stats(&stats);
                    // Rollout gates divide drops by this, so it has to include what the NICs dropped.
                    *telemetry.stats.entry("packets".into()).or_default() +=
                        self.steering.offloaded_packets();
                    telemetry.exceptions = exceptions.unwrap_or_default();
                });
                unmarked
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read the counters");
                false
            }
        };
        // Reapplying the plan adds a warning to the filters whose packets have begun to go unmarked.
        if has_unmarked_packets { self.verify().await } else { Ok(()) }
    }

    fn publish_health(&self, health: &[sluice_health::Health]) {
        self.outputs.telemetry.send_modify(|telemetry| telemetry.backends = counters::backends(health));
    }

    /// Reads the node's facts again. Keeps the previous ones if that fails.
    async fn refresh(&mut self) {
        self.refresh_for(&self.applied.plan.clone()).await;
    }

    /// Reads the facts again if they lack something that a new plan needs.
    async fn complete_facts(&mut self, plan: &NodePlan) {
        let ignored_before = pods::ignored(&self.facts, &self.applied.plan);
        let ignored_now = pods::ignored(&self.facts, plan);
        if self.has_unread_pods || !ignored_before.is_subset(&ignored_now) {
            self.refresh_for(plan).await;
        }
    }

    async fn refresh_for(&mut self, plan: &NodePlan) {
        let read = self
            .netlink
            .facts_with(&self.default_routes, |facts, nic| !pods::is_ignored(nic, facts, plan))
            .await;
        self.facts_are_stale = read.is_err();
        self.has_unread_pods = false;
        self.replies.fdb = None;
        self.resolvers = resolvers();
        match read {
            Ok(mut facts) => {
                self.devices.complete(&mut facts, &self.applied.plan, &self.store);
                self.take_facts(facts);
            }
            Err(error) => tracing::warn!(%error, "cannot read the node's kernel and NIC information"),
        }
        self.publish_facts();
    }

    fn view(&self) -> NodeView {
        let outcomes = self.applied.applied().map_or_default(|applied| applied.policies.clone());
        let epoch = self.applied.epoch().unwrap_or_default();
        NodeView { plan: self.applied.plan.clone(), epoch, facts: self.facts.clone(), outcomes }
    }

    fn publish_view(&self) {
        self.outputs.view.send_replace(Arc::new(self.view()));
    }

    fn publish_facts(&self) {
        self.publish_view();
        let own_programs = node_facts::own_programs(self.applied.applied());
        let facts = NodeFacts {
            gateways: self.gateways.iter().map(ToString::to_string).collect(),
            resolvers: self.resolvers.iter().map(ToString::to_string).collect(),
            ssh_ports: self.ssh_ports.iter().map(u32::from).collect(),
            disk_fault: self.store.fault().unwrap_or_default(),
            ..node_facts::node_facts(&self.facts, &own_programs)
        };
        self.outputs.telemetry.send_if_modified(|telemetry| {
            let changed = telemetry.facts != facts;
            telemetry.facts = facts;
            changed
        });
    }

    async fn publish(&mut self) {
        self.needs_follow_up = true;
        self.cut_slipped_connections().await;
        self.update_turn_request().await;
        let awaits_confirmation = self.turn_request.is_some()
            || self.confirmation.as_ref().is_some_and(|confirmation| confirmation.until().is_some());
        let summary = Some(self.plan_summary());
        let version = AppliedVersion { awaits_confirmation, summary, ..self.applied.version() };
        self.outputs.applied.send_replace(version);
        self.publish_verdicts().await;
        self.publish_facts();
    }

    fn plan_summary(&self) -> PlanSummary {
        match &self.unverified_plan {
            Some(unverified) if self.applied.epoch().is_none() => unverified.summary(&self.store),
            _ => {
                let AppliedState { plan, schedule, manifests, .. } = &self.applied;
                let belongings = self.policies.belongings(schedule.first().hash, manifests, &self.store);
                PlanSummary { belongings, ..plan_summary::of(plan, manifests, &self.store) }
            }
        }
    }

    /// Publishes the result of each policy. It first syncs the parts of the plan outside the eBPF program, so that no filter is
    /// reported before all of it works.
    async fn publish_verdicts(&mut self) {
        if let Some(applied) = self.applied.applied()
            && self.steering.is_needed(&self.applied.plan)
        {
            let interfaces = interfaces::interfaces(&self.facts, &self.applied.plan);
            let node = Node {
                plan: &self.applied.plan,
                facts: &self.facts,
                interfaces: &interfaces,
                attached: &applied.interfaces,
                addresses: &self.addresses,
                operators: &self.operators,
            };
            self.steering.sync(&node).await;
        }
        self.sync_reply_sources().await;

        let mut verdicts = self.applied.verdicts();
        self.steering.amend(&mut verdicts);
        if let Some(plan_verdict) = verdicts.resources.first_mut() {
            plan_verdict.turn_request = self.turn_request.as_ref().map_or(0, |request| request.id);
            plan_verdict.on_trial = matches!(self.confirmation, Some(Confirmation::Pending { .. }));
        }
        send_if_changed(&self.outputs.verdicts, verdicts);
    }
}

fn ticks(period: Duration) -> tokio::time::Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
