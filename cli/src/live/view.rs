//! The state of the fleet at one moment, as the terminal, the page and `-o json` show it.
//!
//! Rates are per second. Times are Unix milliseconds. `None` means unknown, which differs from zero.

use serde::Serialize;
use sluice_crds::{AttackState, FloodSources, MitigationPhase, MitigationRule, RolloutPhase, TrafficRate};
use sluice_policy::Origin;

use crate::mitigations::state::Dropping;

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct View {
    pub time_ms: i64,
    pub operator: OperatorState,
    /// The parts that are missing or out of date while the operator answers.
    pub notices: Vec<Notice>,
    /// Absent until two queries have succeeded.
    pub traffic: Option<Traffic>,
    /// Oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Point>,
    /// Active attacks, then those that ended most recently.
    pub attacks: Vec<Attack>,
    /// Current traffic that exceeds a capacity or its usual rate, and may come from real clients.
    pub overloads: Vec<Attack>,
    /// Busiest first.
    pub rules: Vec<Rule>,
    pub sources: Sources,
    pub all_traffic: AllTraffic,
    /// Policies that are not ready come first.
    pub policies: Vec<Policy>,
    /// Files or objects that are not active as written.
    pub problems: Vec<String>,
    /// The other problems of policies, Services, nodes and the API server, the worst first.
    pub other_problems: Vec<String>,
    pub balancers: Vec<Balancer>,
    /// Nodes with a problem come first, then those that drop most.
    pub nodes: Vec<Node>,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OperatorState {
    /// Set while the operator does not answer. The rest of the view then dates from `answered_ms`.
    pub error: Option<String>,
    pub answered_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Part {
    Policies,
    Nodes,
    Counters,
    Attacks,
    Sources,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Cause {
    /// RBAC forbids the query.
    Denied,
    /// The user turned the query off.
    Disabled,
    /// The last query failed. Earlier data stays in the view.
    Failed,
    /// Reports or samples of some nodes are overdue, so the rates omit those nodes.
    Late,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Notice {
    pub part: Part,
    pub cause: Cause,
    pub message: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Traffic {
    /// Packets that Sluice's programs saw. It needs permission to list nodes, as `forwarded_pps` does.
    pub received_pps: Option<f64>,
    /// The length of passed packets is estimated from samples.
    pub received_bps: Option<f64>,
    /// Packets that load balancers sent to a backend on another host.
    pub forwarded_pps: Option<f64>,
    pub dropped_pps: f64,
    pub dropped_bps: f64,
    pub audited_pps: f64,
    pub redirected_pps: f64,
}

/// A point without traffic is a gap in the chart.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Point {
    pub time_ms: i64,
    pub traffic: Option<Traffic>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Attack {
    /// The mitigation that most needs attention. The phase, the message and the nodes are its own.
    pub name: String,
    /// All mitigations of the attack.
    pub mitigations: Vec<String>,
    pub target: String,
    pub service: Option<String>,
    pub ports: Option<String>,
    /// The names of the mitigations' rules.
    pub vector: String,
    /// The kinds of flood.
    pub kinds: Option<String>,
    /// Absent until the leader has measured the attack, as the two rates are.
    pub state: Option<AttackState>,
    pub arriving: Option<TrafficRate>,
    pub passing: Option<TrafficRate>,
    pub advice: Option<String>,
    /// The filter's rule or the closed port that drops the flood.
    pub dropped_by: Option<String>,
    pub phase: MitigationPhase,
    /// On how many of its nodes the flood is dropped.
    pub dropping: Dropping,
    pub message: Option<String>,
    pub started_ms: Option<i64>,
    pub ended_ms: Option<i64>,
    pub peak: TrafficRate,
    pub usual: TrafficRate,
    /// The nodes that have the patterns, such as `3/3` or `2 armed`.
    pub nodes: Option<String>,
    /// Packets that the patterns drop, or only count if the phase is not `Enforced`.
    pub matched_pps: Option<f64>,
    pub patterns: Vec<MitigationRule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<FloodSources>,
}

/// One counter, summed over all nodes.
#[derive(Clone, Debug, Serialize)]
pub struct Rule {
    pub kind: String,
    /// `NAME` or `NAMESPACE/NAME`.
    pub policy: String,
    pub rule: String,
    pub verdict: String,
    pub pps: Option<f64>,
    pub bps: Option<f64>,
    pub packets: u64,
    /// The latest sampled packets that the rule decided, newest first.
    pub samples: Vec<RuleSample>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RuleSample {
    pub time_ms: i64,
    pub node: String,
    pub packet: String,
}

/// The senders of recently dropped packets.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Sources {
    pub samples: usize,
    /// The number of different addresses in the samples.
    pub distinct: usize,
    pub addresses: Vec<Source>,
    /// Grouped by /24 and /48.
    pub networks: Vec<Source>,
    /// The addresses of the last 15 minutes that have no current sample, the latest first.
    pub earlier: Vec<Source>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    pub source: String,
    /// Absent if no database of an address set knows the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    pub samples: usize,
    /// Absent if there are too few samples.
    pub estimated_pps: Option<f64>,
    /// The policy, rule, summary and time of the latest sample.
    pub policy: String,
    pub rule: String,
    pub packet: String,
    pub time_ms: i64,
    /// The reason of the block, if the block list has dropped the packet.
    pub reason: Option<String>,
    /// That rule is in Audit mode, so it has not dropped the packet.
    pub audited: bool,
}

/// The busiest addresses and ports of the recently received packets, whatever their verdict.
#[derive(Clone, Debug, Default, Serialize)]
pub struct AllTraffic {
    pub samples: usize,
    pub sources: Vec<Talker>,
    pub targets: Vec<Talker>,
    /// Such as `TCP 443` or `ICMP`.
    pub ports: Vec<Talker>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Talker {
    pub name: String,
    /// Only for sources.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    pub samples: usize,
    /// Both estimates are absent if there are too few samples.
    pub estimated_pps: Option<f64>,
    pub estimated_bps: Option<f64>,
    /// From 0 to 1.
    pub dropped_share: f64,
}

#[derive(Clone, Debug, Serialize)]
pub struct Policy {
    pub kind: String,
    pub name: String,
    pub mode: String,
    pub ready: bool,
    pub reason: String,
    pub message: String,
    pub programmed: u32,
    pub desired: u32,
    pub rollout: Option<Rollout>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Rollout {
    pub phase: RolloutPhase,
    pub wave: String,
    pub updated: u32,
    pub total: u32,
    pub message: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct Balancer {
    pub name: String,
    pub healthy: u32,
    pub total: u32,
    pub backends: Vec<Backend>,
}

/// The traffic to one backend, summed over all nodes, VIPs and ports.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backend {
    pub address: String,
    /// Why the backend is unhealthy. Absent if it is not known to be.
    pub unhealthy: Option<String>,
    pub pps: Option<f64>,
    pub bps: Option<f64>,
    pub dropped_pps: Option<f64>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    pub name: String,
    /// `connected`, `silent` or `none`, as in `kubectl sluice nodes`.
    pub agent: &'static str,
    pub version: String,
    pub kernel: String,
    pub traffic: Option<Traffic>,
    pub nics: Vec<Nic>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Nic {
    pub name: String,
    pub driver: String,
    pub up: bool,
    pub speed_mbps: Option<u32>,
    pub rx_queues: u32,
    pub xdp_mode: String,
    pub findings: Vec<String>,
}

impl View {
    pub fn active_attacks(&self) -> impl Iterator<Item = &Attack> {
        self.attacks.iter().filter(|attack| attack.ended_ms.is_none())
    }
}
