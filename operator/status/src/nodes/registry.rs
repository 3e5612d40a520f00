//! The registry of all nodes, which records the connection state and the latest reports of each agent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_index::Monotonic;
use sluice_plan::{Epoch, Hash};
use sluice_proto::PLAN;
use sluice_proto::Support;
use sluice_proto::v1::{self, Hello, Report, VerdictStage, Verdicts};

use crate::nodes::counters::{Counters, Sums};
use crate::nodes::node::{NodeState, RECONNECT_MS, UNREACHABLE_MS};
use crate::nodes::policy_results::ResultInterner;

/// The maximum number of drift kinds that are recorded for each node.
const MAX_DRIFT_KINDS: usize = 32;
/// Rates assume that a report covers at least this long.
const MIN_REPORT_INTERVAL_MS: i64 = 100;
/// The join time of a node that is not joining.
const EXISTING_MEMBER: Monotonic = Monotonic(0);

/// The latest state of each node. The caller passes in all times. Status snapshots share unchanged nodes.
#[derive(Debug, Default)]
pub struct NodeRegistry {
    nodes: BTreeMap<String, Arc<NodeState>>,
    interner: ResultInterner,
    sums: Sums,
    /// The nodes that have the turn to reset their links.
    pub turn_holders: Vec<String>,
}

impl NodeRegistry {
    pub fn nodes(&self) -> &BTreeMap<String, Arc<NodeState>> {
        &self.nodes
    }

    /// Returns the fleet's totals since this replica became leader.
    pub fn totals(&self) -> &Arc<Counters> {
        self.sums.totals()
    }

    /// Adds a node that a previous leader knew and whose agent has not reconnected yet. It is not treated as joining, so it
    /// always counts as desired. `leaderless_for` is the time without a leader, if known. The agent's backoff has grown to about that
    /// long.
    pub fn await_reconnect(&mut self, name: &str, leaderless_for: Option<Duration>, now: Monotonic) {
        let wait_ms = leaderless_for
            .and_then(|leaderless_for| i64::try_from(leaderless_for.as_millis()).ok())
            .unwrap_or(RECONNECT_MS);
        let reconnect_deadline = now + wait_ms.clamp(UNREACHABLE_MS, RECONNECT_MS);
        self.nodes.entry(name.to_owned()).or_insert_with(|| {
            Arc::new(NodeState { last_seen: now, reconnect_deadline, ..NodeState::default() })
        });
    }

    /// Restores the backend health that the node reported to a previous leader.
    pub fn restore_backend_health(&mut self, name: &str, backends: &[v1::BackendHealth]) {
        if let Some(node) = self.node_mut(name) {
            node.insert_backends(backends);
        }
    }

    /// Removes the node's results for all backends that `should_keep` rejects.
    pub fn retain_backends(&mut self, name: &str, should_keep: impl Fn(&(String, String)) -> bool) {
        // Avoid copying a node that a snapshot shares if nothing changes.
        if let Some(node) = self.nodes.get_mut(name)
            && !node.backends.keys().all(&should_keep)
        {
            Arc::make_mut(node).backends.retain(|key, _| should_keep(key));
        }
    }

    /// Records that the node's epoch is ahead. Its agent is rejected until the leader admits it, or an administrator runs `recover`.
    pub fn ahead(&mut self, name: &str, why: String, now: Monotonic) {
        self.await_reconnect(name, None, now);
        if let Some(node) = self.node_mut(name) {
            node.ahead = Some(why);
        }
    }

    pub fn set_lost_plan(&mut self, name: &str, plan: Option<v1::PlanSummary>) {
        if let Some(node) = self.node_mut(name) {
            node.lost_plan = plan.map(Arc::new);
        }
    }

    /// Sets each node's message about the objects that it keeps from a lost store.
    pub fn set_kept(&mut self, message_of: impl Fn(&str) -> Option<String>) {
        for (name, node) in &mut self.nodes {
            let message = message_of(name);
            // Avoid copying a node that a snapshot shares if nothing changes.
            if node.kept != message {
                Arc::make_mut(node).kept = message;
            }
        }
    }

    pub fn set_unloaded_policies(&mut self, name: &str, policies: &BTreeSet<String>) {
        // Avoid copying a node that a snapshot shares if nothing changes.
        if let Some(node) = self.nodes.get_mut(name)
            && node.unloaded_policies != *policies
        {
            Arc::make_mut(node).unloaded_policies.clone_from(policies);
        }
    }

    fn node_mut(&mut self, name: &str) -> Option<&mut NodeState> {
        self.nodes.get_mut(name).map(Arc::make_mut)
    }

    /// Whether every known node has reported, is ahead of the store, or is unreachable.
    pub fn settled(&self, now: Monotonic) -> bool {
        self.nodes.values().all(|node| node.reported || node.ahead.is_some() || node.is_unreachable(now))
    }

    /// Returns the earliest time at which a node loaded its version of the policy. Nodes that are away or have just returned do not count.
    pub fn served_since(&self, uid: &str, now: Monotonic) -> Option<Monotonic> {
        let steady = self.nodes.values().filter(|node| node.connected && node.recent_return(now).is_none());
        let serving = steady.filter(|node| {
            node.policies.get(uid).is_some_and(|result| result.stage() == VerdictStage::Programmed)
        });
        serving.filter_map(|node| node.policies.since(uid)).min()
    }

    /// Returns the next time at which a node's status changes without a new report.
    pub fn next_deadline(&self, now: Monotonic) -> Option<Monotonic> {
        self.nodes.values().flat_map(|node| node.deadlines()).filter(|at| *at > now).min()
    }

    /// Extends the reconnect deadlines after the leader was paused for `milliseconds`, so that the pause does not count against
    /// nodes.
    pub fn extend_deadlines(&mut self, milliseconds: i64, now: Monotonic) {
        for node in self.nodes.values_mut() {
            if !node.connected && node.reconnect_deadline >= now - milliseconds {
                Arc::make_mut(node).reconnect_deadline += milliseconds;
            }
        }
    }

    pub fn forget(&mut self, name: &str) {
        if let Some(node) = self.nodes.remove(name) {
            for key in node.counters.keys() {
                self.sums.leave(key);
            }
        }
    }

    pub fn connected(&mut self, name: &str, hello: &Hello, now: Monotonic) {
        let has_returned = self
            .nodes
            .get(name)
            .is_some_and(|node| node.is_unreachable(now) || (node.greeted && node.boot_id != hello.boot_id));
        let node = self
            .nodes
            .entry(name.to_owned())
            .or_insert_with(|| Arc::new(NodeState { joined: join_time(hello, now), ..NodeState::default() }));
        let node = Arc::make_mut(node);

        if node.boot_id != hello.boot_id {
            node.reset_after_reboot();
            node.boot_id.clone_from(&hello.boot_id);
        }
        node.services = Arc::default();
        node.has_kube_proxy = None;
        node.has_cilium = false;
        node.is_shutting_down = false;
        node.offers = None;

        if has_returned {
            node.returned = Some(now);
        }
        node.connected = true;
        node.greeted = true;
        node.cut_off_by = None;
        node.ahead = None;
        node.refusal = None;
        // An agent without a plan has nothing to report.
        node.reported |= hello.last_epoch.is_none();
        node.last_seen = now;
        node.epoch = hello.last_epoch.map(Epoch::from).or(node.epoch);
        node.version = hello.version.clone();
        node.support = Support::of_agent(&hello.version);
        node.capabilities = hello.capabilities.clone();
        node.facts = hello.facts.clone().unwrap_or_default();
    }

    /// Attributes the node's unreachability to these rollouts. The first attribution stays until the node reconnects.
    pub fn cut_off(&mut self, name: &str, by: BTreeSet<String>) {
        // Avoid copying a node that a snapshot shares if nothing changes.
        if let Some(node) = self.nodes.get_mut(name)
            && node.cut_off_by.is_none()
        {
            Arc::make_mut(node).cut_off_by = Some(by);
        }
    }

    /// Ends the node's joining period, because its agent was expected long ago.
    pub fn overdue(&mut self, name: &str) {
        if let Some(node) = self.node_mut(name) {
            node.joined = EXISTING_MEMBER;
        }
    }

    pub fn disconnected(&mut self, name: &str, now: Monotonic) {
        if let Some(node) = self.node_mut(name) {
            node.connected = false;
            node.last_seen = now;
            node.reconnect_deadline = now + UNREACHABLE_MS;
        }
    }

    /// Records a refused enrollment. Anyone can cause one, so it only changes the message of a known node that is disconnected.
    pub fn refused(&mut self, name: &str, message: String) {
        if let Some(node) = self.nodes.get_mut(name)
            && !node.connected
        {
            Arc::make_mut(node).refusal = Some(message);
        }
    }

    pub fn verdicts(&mut self, name: &str, verdicts: &Verdicts, now: Monotonic) {
        let Some(node) = self.nodes.get_mut(name).map(Arc::make_mut) else { return };
        node.last_seen = now;
        node.reported = true;
        let requests = verdicts.resources.iter().map(|resource| resource.turn_request);
        node.turn_request = requests.max().unwrap_or(0);
        let epoch = verdicts.epoch.map(Epoch::from);
        // The results list every resource that is enforced or rejected.
        let resource_keys: BTreeSet<&str> =
            verdicts.resources.iter().map(|resource| resource.key.as_str()).collect();
        node.sets.retain(|name, _| resource_keys.contains(format!("set/{name}").as_str()));
        let has_rejection = verdicts.resources.iter().any(|resource| {
            resource.key == PLAN
                && [VerdictStage::Rejected, VerdictStage::RolledBack].contains(&resource.stage())
        });
        for resource in &verdicts.resources {
            let Some(hash) = Hash::from_slice(&resource.hash) else { continue };
            if let Some(name) = resource.key.strip_prefix("set/") {
                node.sets.entry(name.to_owned()).or_default().record(hash, resource);
                continue;
            }
            if resource.key != PLAN {
                continue;
            }
            match resource.stage() {
                VerdictStage::Programmed => {
                    node.plan = Some((hash, VerdictStage::Programmed));
                    node.rejected = None;
                    // If the results include a rejection, their epoch is that of the rejected update.
                    if !has_rejection {
                        node.epoch = epoch;
                    }
                    node.program = resource.program;
                    node.unconfirmed_since = resource.on_trial.then(|| node.unconfirmed_since.unwrap_or(now));
                    node.policies = node.policies.next(self.interner.share(hash, &resource.policies), now);
                }
                VerdictStage::Rejected | VerdictStage::RolledBack => {
                    node.record_rejection(hash, resource, now)
                }
                VerdictStage::Accepted | VerdictStage::Unspecified => {}
            }
        }
    }

    /// Records a report. Returns true if the health of any backend changed.
    pub fn report(&mut self, name: &str, report: &Report, now: Monotonic) -> bool {
        let Some(node) = self.nodes.get_mut(name).map(Arc::make_mut) else { return false };
        node.last_seen = now;
        let seconds = interval_ms(node, report, now).max(MIN_REPORT_INTERVAL_MS) as f64 / 1000.0;
        node.last_report = now;
        node.measured_at = report.measured_at;
        node.record_counters(report, seconds, &mut self.sums);
        node.record_stats(report, seconds);

        let mut health_changed = false;
        if !report.backends.is_empty() {
            health_changed = node.update_backends(&report.backends);
        }
        if let Some(states) = &report.services {
            node.has_kube_proxy = Some(states.has_kube_proxy);
            node.has_cilium = states.has_cilium;
            node.is_shutting_down = states.is_shutting_down;
            node.offers = states.offers.clone().map(Arc::new);
            let by_uid = states.services.iter().map(|state| (state.policy_uid.clone(), state.clone()));
            node.services = Arc::new(by_uid.collect());
            health_changed = true;
        }

        if let Some(info) = &report.facts {
            node.facts = info.clone();
        }
        if let Some(layer2) = &report.layer2 {
            node.layer2 = Arc::new(node.layer2.after(layer2, now));
        }
        if let Some(bgp) = &report.bgp {
            node.bgp = bgp.sessions.as_slice().into();
        }
        for drift in &report.drift {
            if node.drift.contains_key(&drift.what) || node.drift.len() < MAX_DRIFT_KINDS {
                node.drift.entry(drift.what.clone()).or_default().record(drift, now);
            }
        }
        health_changed
    }
}

/// Returns the milliseconds that a report covers. The agent's clock is preferred, because reports that were held up arrive together.
fn interval_ms(node: &NodeState, report: &Report, now: Monotonic) -> i64 {
    // `measured_at` is 0 before the first report, and if the agent does not report it.
    let has_clock = 0 < node.measured_at && node.measured_at < report.measured_at;
    if has_clock { report.measured_at - node.measured_at } else { now - node.last_report }
}

/// Returns the join time. A node that already has a plan is an existing member, even if this store does not know it.
fn join_time(hello: &Hello, now: Monotonic) -> Monotonic {
    if hello.last_epoch.is_some() { EXISTING_MEMBER } else { now }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::node::PACKETS;

    #[test]
    fn deadlines_cover_every_time_based_change() {
        let mut registry = NodeRegistry::default();
        registry.await_reconnect("away", None, Monotonic(0));
        registry.connected("a", &Hello::default(), Monotonic(1_000));
        registry.report("a", &Report::default(), Monotonic(2_000));
        registry.connected("b", &Hello::default(), Monotonic(2_500));
        registry.disconnected("b", Monotonic(3_000));
        let mut turns = vec![3_000];
        while let Some(next) = registry.next_deadline(Monotonic(turns[turns.len() - 1])) {
            turns.push(next.0);
        }
        let silent = |name: &str, now| registry.nodes()[name].is_unreachable(now);
        assert!(
            !silent("b", Monotonic(8_000))
                && silent("b", Monotonic(8_001))
                && !silent("away", Monotonic(35_000))
                && silent("away", Monotonic(35_001))
        );
        assert_eq!(turns, [3_000, 3_001, 5_001, 8_001, 35_001, 60_000, 61_000, 62_500]);
    }

    #[test]
    fn reports_that_arrive_together_keep_their_true_rate() {
        let mut registry = NodeRegistry::default();
        registry.connected("a", &Hello::default(), Monotonic(0));
        for (second, arrival) in [(1, 1_000), (2, 5_000), (3, 5_001), (4, 5_002)] {
            let stats = [(PACKETS.to_owned(), 200 * second as u64)].into();
            registry.report(
                "a",
                &Report { stats, measured_at: 70_000 + 1_000 * second, ..Report::default() },
                Monotonic(arrival),
            );
            assert_eq!(registry.nodes()["a"].packets_per_second, if second == 1 { 0.0 } else { 200.0 });
        }
    }

    #[test]
    fn leader_pause_extends_reconnect_deadlines() {
        let mut registry = NodeRegistry::default();
        for (name, lost) in [("a", 1_000), ("long ago", -9_000)] {
            registry.connected(name, &Hello::default(), Monotonic(lost));
            registry.disconnected(name, Monotonic(lost));
        }
        registry.extend_deadlines(3_000, Monotonic(7_000));
        let silent = |name: &str, now| registry.nodes()[name].is_unreachable(now);
        assert!(
            !silent("a", Monotonic(9_000))
                && silent("a", Monotonic(9_001))
                && silent("long ago", Monotonic(7_000))
        );
    }

    #[test]
    fn repeated_backend_health_is_not_a_change() {
        let word = |address: &str, healthy, detail: &str| v1::BackendHealth {
            address: address.into(),
            healthy,
            detail: detail.into(),
            ..v1::BackendHealth::default()
        };
        let mut registry = NodeRegistry::default();
        registry.connected("a", &Hello::default(), Monotonic(0));
        registry.restore_backend_health("a", &[word("192.0.2.7", true, ""), word("192.0.2.8", false, "")]);
        let mut health_changed = |words: &[v1::BackendHealth]| {
            registry.report("a", &Report { backends: words.to_vec(), ..Report::default() }, Monotonic(1_000))
        };
        assert!(!health_changed(&[word("192.0.2.7", true, ""), word("192.0.2.8", false, "refused")]));
        assert!(!health_changed(&[word("192.0.2.8", false, "timeout")]), "for another reason");
        assert!(!health_changed(&[]));
        assert!(health_changed(&[word("192.0.2.8", true, "")]));
        assert!(health_changed(&[word("192.0.2.9", true, "")]), "a new one");
    }

    #[test]
    fn drift_is_counted_once_across_streams() {
        let mut registry = NodeRegistry::default();
        let hear = |registry: &mut NodeRegistry, count: u64, age_ms: u64, now: Monotonic| {
            let drift = v1::Drift { what: "pin_removed".into(), count, age_ms, ..v1::Drift::default() };
            registry.report("a", &Report { drift: vec![drift], ..Report::default() }, now);
            registry.nodes()["a"].drift["pin_removed"].times
        };
        registry.connected("a", &Hello::default(), Monotonic(0));
        assert_eq!(hear(&mut registry, 7, 3_600_000, Monotonic(10_000)), 0, "told to whoever decided then");
        assert_eq!(hear(&mut registry, 8, 100, Monotonic(20_000)), 1);
        assert_eq!(hear(&mut registry, 8, 5_100, Monotonic(25_000)), 1, "said again on another stream");
        assert_eq!(hear(&mut registry, 11, 0, Monotonic(30_000)), 4);
        assert_eq!(hear(&mut registry, 1, 0, Monotonic(40_000)), 5, "the agent has restarted");
    }
}
