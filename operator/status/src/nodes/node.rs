//! The last reported state of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_index::Monotonic;
use sluice_plan::{Epoch, Hash};
use sluice_problem::Problem;
use sluice_proto::Support;
use sluice_proto::v1::{self, CounterSample, NodeFacts, Report, VerdictStage};

use crate::nodes::counters::{Counters, Sums, Total, increase};
use crate::nodes::layer2_state::Layer2State;
use crate::nodes::policy_results::PolicyResults;

/// A node is unreachable after this long without a connection. A normal reconnect is faster.
pub const UNREACHABLE_MS: i64 = 5_000;
/// The time that a node gets to reconnect after an operator outage. An agent waits up to 30 s between attempts.
pub const RECONNECT_MS: i64 = 30_000 + UNREACHABLE_MS;
/// A node's rates count as zero after this long without a report, because an agent sends none while nothing changes.
pub(crate) const RATE_MS: i64 = 3_000;
/// A node that joins a running fleet is counted once it has confirmed its first plan, or after this long.
pub const JOINING_MS: i64 = 60_000;
/// Older drift is ignored, because an earlier leader has reported it.
const MAX_DRIFT_AGE_MS: i64 = 60_000;
/// Network delay can shift the reported time of one drift by this much.
const DRIFT_TIME_TOLERANCE_MS: i64 = 500;

/// The statistic that counts every packet that a program saw.
pub(super) const PACKETS: &str = "packets";
/// The statistic for VIP packets that were sent to a backend.
const TRANSMITTED: &str = "transmitted";
/// The statistics for VIP packets that reached no backend.
const FAILED: [&str; 3] = ["no_backend", "no_next_hop", "oversize"];
/// The statistic for packets that a backend received from a load balancer.
const DECAPSULATED: &str = "decapsulated";

#[derive(Clone, Debug, Default)]
pub struct NodeState {
    pub connected: bool,
    /// The agent has sent a `Hello` since this replica became leader.
    pub greeted: bool,
    /// The agent has also reported what it enforces.
    pub reported: bool,
    /// The uids of the rollouts to which the node's unreachability is attributed. `None` until that is determined.
    pub cut_off_by: Option<BTreeSet<String>>,
    /// The reason why the node is not served, if its epoch is ahead of this store.
    pub ahead: Option<String>,
    /// The plan that the node had when it was last ahead.
    pub lost_plan: Option<Arc<v1::PlanSummary>>,
    /// Names the objects that the node keeps from a lost store, if there are any.
    pub kept: Option<String>,
    /// The policies of a stored plan that the node could not load after a reboot, and that have not returned. Each is `KIND/NAME`.
    pub unloaded_policies: BTreeSet<String>,
    /// The problem and its fix, if an enrollment was refused since its last connection.
    pub refusal: Option<String>,
    /// The boot id in the agent's last `Hello`.
    pub boot_id: String,
    /// The time at which the node joined, or 0 for an existing member.
    pub joined: Monotonic,
    /// When the agent last connected after the node had been unreachable or had rebooted.
    pub returned: Option<Monotonic>,
    pub last_seen: Monotonic,
    /// Without a connection, the node is unreachable after this time.
    pub reconnect_deadline: Monotonic,
    pub last_report: Monotonic,
    /// The time of the last report's measurements, by the agent's clock. 0 if the agent does not report it.
    pub measured_at: i64,
    pub version: String,
    pub support: Support,
    /// `None` if the agent reports no capabilities.
    pub capabilities: Option<v1::Capabilities>,
    pub facts: NodeFacts,
    pub epoch: Option<Epoch>,
    /// The hash and stage of the plan in the kernel.
    pub plan: Option<(Hash, VerdictStage)>,
    /// The start of a pending commit-confirm. The node may still roll back anything that it applied since then.
    pub unconfirmed_since: Option<Monotonic>,
    /// The id of the node's request for a turn to reset its links, or 0.
    pub turn_request: u64,
    /// The size and cost of the node's largest program.
    pub program: Option<v1::ProgramSize>,
    /// The last rejected plan.
    pub rejected: Option<RejectedResource>,

    /// Address sets, by name.
    pub sets: BTreeMap<String, SetOnNode>,
    pub policies: PolicyResults,
    pub counters: Counters,
    pub stats: BTreeMap<String, u64>,
    /// The rate of packets that any policy evaluated, over the last report's interval.
    pub packets_per_second: f64,
    /// The rate of packets to VIPs over the same interval. `failed_per_second` counts those that reached no backend.
    pub balanced_per_second: f64,
    pub failed_per_second: f64,
    /// The rate of packets that came out of a load balancer's tunnel, over the same interval.
    pub decapsulated_per_second: f64,
    /// Health check results by policy uid and backend address.
    pub backends: BackendReports,
    /// The state of its own kube-proxy and drains, by policy uid.
    pub services: Arc<BTreeMap<String, v1::ServiceState>>,
    /// kube-proxy has answered on the node. `None` until the agent's first report on its current stream.
    pub has_kube_proxy: Option<bool>,
    /// The VIPs without ARP and NDP that the node serves. `None` until the agent knows them.
    pub offers: Option<Arc<v1::Offers>>,
    /// Cilium's agent runs on the node.
    pub has_cilium: bool,
    /// The machine has announced its shutdown, and its agent has not connected since.
    pub is_shutting_down: bool,
    /// The VIPs that the node announces on a LAN, and those that it found in use there.
    pub layer2: Arc<Layer2State>,
    pub bgp: Arc<[sluice_proto::v1::BgpSession]>,
    /// External changes on the node, by kind.
    pub drift: BTreeMap<String, DriftOnNode>,
}

type BackendReports = BTreeMap<(String, String), v1::BackendHealth>;

/// A backend's check result without its text. Only a different outcome counts as a change.
#[derive(PartialEq)]
enum CheckOutcome {
    Healthy,
    HealthyWithDetail,
    Unhealthy,
}

impl CheckOutcome {
    fn of(result: &v1::BackendHealth) -> CheckOutcome {
        if !result.healthy {
            CheckOutcome::Unhealthy
        } else if result.detail.is_empty() {
            CheckOutcome::Healthy
        } else {
            CheckOutcome::HealthyWithDetail
        }
    }
}

/// The occurrences of one kind of drift on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DriftOnNode {
    /// The number of occurrences that this leader has seen.
    pub times: u64,
    /// The location of the last occurrence. `repaired` tells whether the agent repaired it.
    pub place: String,
    pub repaired: bool,
    /// The time of the last occurrence.
    pub(crate) at: Monotonic,
    /// The agent's own count.
    pub(crate) counted: u64,
}

/// An address set in a node's kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetOnNode {
    /// The hash of the contents that were read back.
    pub programmed: Option<Hash>,
    pub kernel_bytes: u64,
    /// The last rejected contents.
    pub rejected: Option<RejectedResource>,
}

/// A plan or an address set that an agent has rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedResource {
    pub hash: Hash,
    pub problem: Problem,
    /// The uid of the policy that is the cause.
    pub policy: Option<String>,
}

impl RejectedResource {
    fn of(hash: Hash, verdict: &v1::ResourceVerdict) -> RejectedResource {
        RejectedResource {
            hash,
            problem: Problem::received(&verdict.reason, &verdict.detail),
            policy: Some(verdict.rejected_policy.clone()).filter(|uid| !uid.is_empty()),
        }
    }
}

impl NodeState {
    /// Describes the policies that the node has lost in a reboot, if there are any.
    pub fn plan_lost(&self) -> Option<String> {
        /// The number of policies that the message names.
        const MAX_NAMED: usize = 8;
        if self.unloaded_policies.is_empty() {
            return None;
        }
        Some(format!(
            "could not verify its stored plan after a reboot, and no longer enforces {}; restore that, or confirm the loss with `kubectl sluice recover`",
            sluice_policy::short_list(&self.unloaded_policies, MAX_NAMED, ", ")
        ))
    }

    /// Returns the problem and its fix if the agent is too old to get updates.
    pub fn outdated_agent(&self) -> Option<String> {
        match self.support {
            Support::Supported => None,
            Support::Outdated => Some(format!(
                "its agent (version {}) is more than one release older than the operator, so the node keeps its last plan and gets \
                 no updates: upgrade the agent to {}",
                self.version,
                env!("CARGO_PKG_VERSION")
            )),
        }
    }

    /// Whether the node has been disconnected for longer than its reconnect deadline.
    pub fn is_unreachable(&self, now: Monotonic) -> bool {
        !self.connected && now > self.reconnect_deadline
    }

    /// Describes an unreachable node. The message has no duration, because that would cause a status write every second.
    pub fn unreachable_message(&self) -> String {
        match &self.refusal {
            Some(refusal) => refusal.clone(),
            None => {
                "its agent is not responding, so the operator cannot tell what the node enforces".to_owned()
            }
        }
    }

    /// Returns the time of its return, while it may still be catching up.
    pub fn recent_return(&self, now: Monotonic) -> Option<Monotonic> {
        self.returned.filter(|at| now - *at < JOINING_MS)
    }

    /// Whether its rates are current. An agent sends no report while its node is idle.
    pub fn has_rates(&self, now: Monotonic) -> bool {
        now - self.last_report <= RATE_MS
    }

    /// Records the results of its backend checks. Returns whether any changed.
    pub(crate) fn update_backends(&mut self, results: &[v1::BackendHealth]) -> bool {
        let before = self.backend_outcomes();
        // A report lists every result that the agent has. Drop restored failures, which have no detail, unless the agent repeats
        // them.
        self.backends.retain(|_, result| result.healthy || !result.detail.is_empty());
        self.insert_backends(results);
        before != self.backend_outcomes()
    }

    pub(crate) fn insert_backends(&mut self, results: &[v1::BackendHealth]) {
        for result in results {
            self.backends.insert((result.policy_uid.clone(), result.address.clone()), result.clone());
        }
    }

    fn backend_outcomes(&self) -> Vec<((String, String), CheckOutcome)> {
        self.backends.iter().map(|(key, result)| (key.clone(), CheckOutcome::of(result))).collect()
    }

    /// Returns the times at which the node becomes unreachable, its rates expire, and its time to join or to catch up ends.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = Monotonic> {
        let becomes_unreachable = if self.connected { None } else { Some(self.reconnect_deadline + 1) };
        let catching_up_ends = self.returned.map(|returned| returned + JOINING_MS);
        let rates_expire = self.last_report + RATE_MS + 1;
        let joining_ends = self.joined + JOINING_MS;
        [becomes_unreachable, catching_up_ends, Some(rates_expire), Some(joining_ends)].into_iter().flatten()
    }

    /// Records the counters of a report. Call it before the report's statistics are stored.
    pub(crate) fn record_counters(&mut self, report: &Report, seconds: f64, sums: &mut Sums) {
        let key =
            |sample: &CounterSample| (sample.policy_uid.clone(), sample.name.clone(), sample.verdict.clone());
        let samples: BTreeMap<_, _> = report.counters.iter().map(|sample| (key(sample), sample)).collect();
        // An ordinary report omits unchanged values, so an unchanged statistic marks a full report. An agent sends a
        // full report on each
        // new stream, and after it removes a counter.
        let is_full_report = report.stats.iter().any(|(name, value)| self.stats.get(name) == Some(value));
        if is_full_report {
            for (key, _) in self.counters.extract_if(.., |key, _| !samples.contains_key(key)) {
                sums.leave(&key);
            }
        }

        // Counters that the report omits are unchanged.
        for total in self.counters.values_mut() {
            total.packets_per_second = 0.0;
        }
        for (key, sample) in samples {
            let (packets, bytes) = match self.counters.get(&key) {
                Some(before) => {
                    (increase(before.packets, sample.packets), increase(before.bytes, sample.bytes))
                }
                // Only the agent can know how much of a new counter is recent, so use its delta.
                None => {
                    sums.join(&key);
                    (sample.packets_delta, sample.bytes_delta)
                }
            };
            sums.add(&key, packets, bytes);
            let packets_per_second = packets as f64 / seconds;
            self.counters
                .insert(key, Total { packets: sample.packets, bytes: sample.bytes, packets_per_second });
        }
    }

    /// Records the statistics of a report that covers `seconds`, and derives the node's rates from them.
    pub(crate) fn record_stats(&mut self, report: &Report, seconds: f64) {
        let rate = |name: &str| match (self.stats.get(name), report.stats.get(name)) {
            (Some(before), Some(after)) => increase(*before, *after) as f64 / seconds,
            // A statistic has no rate until its second report.
            _ => 0.0,
        };
        self.packets_per_second = rate(PACKETS);
        self.decapsulated_per_second = rate(DECAPSULATED);
        self.failed_per_second = FAILED.iter().map(|name| rate(name)).sum();
        self.balanced_per_second = rate(TRANSMITTED) + self.failed_per_second;
        self.stats.extend(report.stats.iter().map(|(name, value)| (name.clone(), *value)));
    }

    /// Forgets the state that a reboot ends: the kernel has no plan, and the counters restart at 0.
    pub(crate) fn reset_after_reboot(&mut self) {
        self.plan = None;
        self.reported = false;
        self.policies = PolicyResults::default();
        self.sets.clear();
        for total in self.counters.values_mut() {
            *total = Total::default();
        }
        for value in self.stats.values_mut() {
            *value = 0;
        }
    }

    /// Records that the agent has rejected or rolled back the plan with this hash.
    pub(crate) fn record_rejection(&mut self, hash: Hash, verdict: &v1::ResourceVerdict, now: Monotonic) {
        self.rejected = Some(RejectedResource::of(hash, verdict));

        if verdict.lost {
            self.plan = None;
            // The node had a plan, so it must not be treated as joining and left out of Ready.
            self.joined = self.joined.min(now - JOINING_MS);
            self.policies = self.policies.lost(verdict, now);
        }
    }
}

impl DriftOnNode {
    /// Records reported drift. An agent repeats its count on each stream, and starts at 1 again after a restart.
    pub(crate) fn record(&mut self, drift: &v1::Drift, now: Monotonic) {
        let age_ms = i64::try_from(drift.age_ms).unwrap_or(i64::MAX);
        let at = now - age_ms;
        let count_has_grown = self.counted > 0 && drift.count > self.counted;
        let is_new = count_has_grown || at > self.at + DRIFT_TIME_TOLERANCE_MS;
        if is_new && age_ms <= MAX_DRIFT_AGE_MS {
            self.times += if count_has_grown { drift.count - self.counted } else { 1 };
            self.place.clone_from(&drift.place);
            self.repaired = drift.repaired;
            self.at = at;
        }
        self.counted = drift.count;
    }
}

impl SetOnNode {
    pub(crate) fn record(&mut self, hash: Hash, verdict: &v1::ResourceVerdict) {
        match verdict.stage() {
            VerdictStage::Programmed => {
                *self =
                    SetOnNode { programmed: Some(hash), kernel_bytes: verdict.kernel_bytes, rejected: None };
            }
            VerdictStage::Rejected | VerdictStage::RolledBack => {
                self.rejected = Some(RejectedResource::of(hash, verdict));
            }
            VerdictStage::Accepted | VerdictStage::Unspecified => {}
        }
    }
}
