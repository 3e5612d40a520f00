//! Writes the statuses of objects and nodes, and emits events for their changes.
//!
//! A status is written only when it changes, and at most once per second for each object.

mod cache;
mod round_robin;
mod selected_nodes;
mod sink;
pub mod taint;

pub use sink::StatusSink;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_crds::Kind;
use sluice_index::{Desired, ObjectKey};
use sluice_status::{EventBuilder, EventQueue, NodeState, StatusDiff, WriteRateLimiter};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use crate::clock::monotonic_now;
use crate::fleet_status::FleetStatus;
use cache::{StatusCache, StatusUpdate};
use round_robin::{interleave, starting_after};
use selected_nodes::SelectedNodes;

const MIN_ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of writes per second, which is a negligible load for an API server.
const MAX_WRITES_PER_SECOND: usize = 50;
/// Each round waits this multiple of the time that the last comparison took, which limits comparisons to about 5% of the time.
const PAUSE_FACTOR: u32 = 20;

pub struct Publisher {
    writer: Arc<StatusSink>,
    fleet_status: watch::Receiver<Arc<FleetStatus>>,
    desired: watch::Receiver<Arc<Desired>>,
    /// Sends the reconciler the names of the nodes that already have a status.
    known_nodes: mpsc::Sender<BTreeSet<String>>,
    /// The source's outage count when the existing statuses were last read. `None` before the first read.
    outages_at_reload: Option<u64>,
    /// The last written statuses, initially those of the previous leader.
    cache: StatusCache,
    rate_limit: WriteRateLimiter,
    events: EventQueue,
    /// The node states whose written status is up to date, by name.
    settled: BTreeMap<String, Arc<NodeState>>,
    /// The policy that was written last, for the round-robin order.
    last_policy: Option<ObjectKey>,
    /// The node that was written last.
    last_node: Option<String>,
    /// By node name, the count of each kind of drift that Events have reported.
    reported_drift: BTreeMap<String, BTreeMap<String, u64>>,
    selected_nodes: SelectedNodes,
    problems: Vec<String>,
}

impl Publisher {
    pub fn new(
        writer: Arc<StatusSink>,
        fleet_status: watch::Receiver<Arc<FleetStatus>>,
        desired: watch::Receiver<Arc<Desired>>,
        known_nodes: mpsc::Sender<BTreeSet<String>>,
    ) -> Publisher {
        Publisher {
            writer,
            fleet_status,
            desired,
            known_nodes,
            outages_at_reload: None,
            cache: StatusCache::default(),
            rate_limit: WriteRateLimiter::new(MAX_WRITES_PER_SECOND),
            events: EventQueue::default(),
            settled: BTreeMap::new(),
            last_policy: None,
            last_node: None,
            reported_drift: BTreeMap::new(),
            selected_nodes: SelectedNodes::default(),
            problems: Vec::new(),
        }
    }

    /// Runs until the fleet status channel closes. It can be cancelled at any time and run again.
    pub async fn run(&mut self) {
        // The last fleet status that was written completely.
        let mut done: Option<Arc<FleetStatus>> = None;
        let mut pause = MIN_ROUND_INTERVAL;
        loop {
            let outages = self.desired.borrow().outages;
            if self.outages_at_reload != Some(outages) {
                self.reload_cache().await;
                self.outages_at_reload = Some(outages);
                done = None;
            }

            sleep(pause).await;
            if self.fleet_status.has_changed().is_err() {
                return;
            }
            self.emit_events().await;

            let fleet_status = self.fleet_status.borrow().clone();
            // Until the agents have reconnected after a restart, the written statuses are more accurate.
            if !fleet_status.settled || done.as_ref().is_some_and(|done| Arc::ptr_eq(done, &fleet_status)) {
                continue;
            }

            let begun = Instant::now();
            let policies = if fleet_status.all_known { self.policies(&fleet_status) } else { Vec::new() };
            let nodes = self.nodes(&fleet_status);
            pause = MIN_ROUND_INTERVAL.max(begun.elapsed() * PAUSE_FACTOR);
            let is_up_to_date = policies.is_empty() && nodes.is_empty();
            done = if is_up_to_date { Some(fleet_status.clone()) } else { None };

            let is_written =
                |key: &ObjectKey| fleet_status.all_known && policies.iter().all(|update| update.key != *key);
            fleet_status.end_traces(is_written);
            self.write_due(interleave(self.due(policies), self.due(nodes)), &fleet_status).await;
            self.note_drift(&fleet_status);
            for event in self.selected_nodes.follow(&fleet_status) {
                self.events.add(event, Instant::now().into_std());
            }
            self.remove_gone(&fleet_status).await;
            self.write_problems(&fleet_status);
        }
    }

    /// Reloads the cache, because another replica may have written or a backup may have been restored. A correct status then
    /// needs no write.
    async fn reload_cache(&mut self) {
        let existing = loop {
            match self.writer.existing().await {
                Ok(existing) => break existing,
                Err(error) => tracing::warn!(%error, "cannot read the statuses; retrying"),
            }
            sleep(Duration::from_secs(1)).await;
        };
        self.cache = StatusCache::of(existing);
        self.settled.clear();
        if self.outages_at_reload.is_none() {
            let nodes = self.cache.keys().filter(|key| key.kind == Kind::XdpNode);
            // The receiver is gone if this replica is no longer the leader.
            _ = self.known_nodes.send(nodes.map(|key| key.name.clone()).collect()).await;
        }
    }

    async fn write_due(&mut self, unwritten: impl Iterator<Item = StatusUpdate>, fleet_status: &FleetStatus) {
        for update in unwritten {
            if !self.rate_limit.take(&update.key, Instant::now().into_std()) {
                continue;
            }
            if update.key.kind == Kind::XdpNode {
                self.last_node = Some(update.key.name.clone());
            } else {
                self.last_policy = Some(update.key.clone());
            }
            match self.write(&update).await {
                Ok(Some(uid)) => {
                    fleet_status.end_traces(|key| *key == update.key);
                    self.record_write(update, uid);
                }
                // The next round recreates the object.
                Ok(None) => self.cache.remove(&update.key),
                Err(error) => {
                    tracing::warn!(object = %update.key, %error, "cannot write a status; retrying");
                    // If the API server is down, the other writes would fail too.
                    return;
                }
            }
        }
    }

    /// Leaves out the updates that must wait because only their counters have changed.
    fn due(&self, unwritten: Vec<StatusUpdate>) -> Vec<StatusUpdate> {
        unwritten.into_iter().filter(|update| !self.cache.is_throttled(update)).collect()
    }

    /// Writes one status. Returns the object's uid, or `None` if someone deleted an object that the operator creates.
    async fn write(&self, update: &StatusUpdate) -> anyhow::Result<Option<String>> {
        let is_created_by_operator = !update.key.kind.is_declared();
        let known_uid = match self.cache.uid(&update.key) {
            Some(uid) => uid.to_owned(),
            None if is_created_by_operator => self.writer.create(&update.key).await?,
            None => String::new(),
        };
        let exists = self.writer.write(&update.key, &update.uid, &update.status).await?;
        if is_created_by_operator && !exists {
            return Ok(None);
        }
        Ok(Some(if update.uid.is_empty() { known_uid } else { update.uid.clone() }))
    }

    fn record_write(&mut self, update: StatusUpdate, uid: String) {
        let StatusUpdate { key, status, .. } = update;
        let before = self.cache.get(&key, &uid);
        for event in EventBuilder::new(&key, &uid).of_change(before.as_ref(), &status) {
            self.events.add(event, Instant::now().into_std());
        }
        self.cache.insert(key, uid, &status);
    }

    /// Returns the updates for the policies whose status is missing or out of date.
    fn policies(&self, fleet_status: &FleetStatus) -> Vec<StatusUpdate> {
        let now = jiff::Timestamp::now();
        let policies = starting_after(&fleet_status.objects, self.last_policy.as_ref());
        let policies = policies.map(|(key, (input, state))| self.cache.of_object(key, input, state, now));
        policies.filter(|update| update.diff != StatusDiff::None).collect()
    }

    /// Returns the next updates for nodes. It stops when the due ones fill one second of the rate limit.
    fn nodes(&mut self, fleet_status: &FleetStatus) -> Vec<StatusUpdate> {
        let now = jiff::Timestamp::now();
        let monotonic = monotonic_now();
        let mut unwritten = Vec::new();
        let mut due = 0;
        for (name, node) in starting_after(&fleet_status.nodes, self.last_node.as_ref()) {
            if due == MAX_WRITES_PER_SECOND {
                break;
            }
            if self.settled.get(name).is_some_and(|settled| Arc::ptr_eq(settled, node)) {
                continue;
            }
            let update = self.cache.of_node(name, node, now, monotonic);
            if update.diff != StatusDiff::None {
                self.settled.remove(name);
                if !self.cache.is_throttled(&update) {
                    due += 1;
                }
                unwritten.push(update);
            } else if node.connected || node.is_unreachable(monotonic) {
                self.settled.insert(name.clone(), node.clone());
            }
        }
        unwritten
    }

    async fn remove_gone(&mut self, fleet_status: &FleetStatus) {
        let gone: Vec<ObjectKey> =
            self.cache.keys().filter(|key| self.is_gone(key, fleet_status)).cloned().collect();
        for key in gone {
            match self.writer.remove(&key).await {
                Ok(()) => {
                    self.cache.remove(&key);
                    if key.kind == Kind::XdpNode {
                        self.settled.remove(&key.name);
                        self.reported_drift.remove(&key.name);
                    }
                }
                Err(error) => tracing::warn!(object = %key, %error, "cannot remove a status; retrying"),
            }
        }
    }

    /// Whether the object of a written status no longer exists.
    ///
    /// A node that is still in the cluster is not gone, because its agent may yet connect.
    fn is_gone(&self, key: &ObjectKey, fleet_status: &FleetStatus) -> bool {
        if key.kind != Kind::XdpNode {
            return !fleet_status.objects.contains_key(key);
        }
        let exists = self.desired.borrow().nodes.as_ref().is_some_and(|nodes| nodes.contains_key(&key.name));
        !fleet_status.nodes.contains_key(&key.name) && !exists
    }

    /// Queues Events for new drift, once the node has an XdpNode to attach them to.
    fn note_drift(&mut self, fleet_status: &FleetStatus) {
        let drifting = fleet_status.nodes.iter().filter(|(_, node)| !node.drift.is_empty());
        for (name, node) in drifting {
            let key = ObjectKey::new(Kind::XdpNode, "", name);
            let Some(uid) = self.cache.uid(&key) else { continue };
            let reported = self.reported_drift.entry(name.clone()).or_default();
            let reported_count = |kind: &str| reported.get(kind).copied().unwrap_or_default();
            for event in EventBuilder::new(&key, uid).of_drift(node, reported_count) {
                self.events.add(event, Instant::now().into_std());
            }
            reported.extend(node.drift.iter().map(|(kind, drift)| (kind.clone(), drift.times)));
        }
    }

    async fn emit_events(&mut self) {
        while let Some(event) = self.events.next(Instant::now().into_std()) {
            if let Err(error) = self.writer.emit(&event).await {
                tracing::warn!(object = %event.object, reason = event.reason, %error, "cannot write an Event");
                return;
            }
        }
        let left_out = self.events.take_dropped();
        if left_out > 0 {
            tracing::info!(left_out, "Events were dropped by the rate limit; statuses are still current");
        }
    }

    fn write_problems(&mut self, fleet_status: &FleetStatus) {
        let problems: Vec<String> = fleet_status.problems.iter().map(ToString::to_string).collect();
        if problems == self.problems {
            return;
        }
        for problem in problems.iter().filter(|problem| !self.problems.contains(problem)) {
            tracing::warn!(%problem, "not applied; the last valid version stays active");
        }
        self.writer.write_problems(&problems);
        self.problems = problems;
    }
}
