use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::selector::canary_schema;
use crate::text::text_type;
use crate::{Duration, LabelSelector};

/// The maximum number of steps that a rollout may have.
pub const MAX_STEPS: usize = 10;

/// The waves in which a new generation is applied, and the gates that trigger a rollback.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "canary_schema")]
    pub canary: Option<LabelSelector>,
    /// The waves after the canaries. A hash of the object and the node name assigns nodes to waves, so a new node moves no
    /// others. All remaining nodes follow the last step. Default: no steps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_STEPS"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    #[x_kube(validation = Rule::new("self.all(i, s, i == 0 || !s.nodes.matches('^[0-9]{1,3}%$') || \
            !self[i - 1].nodes.matches('^[0-9]{1,3}%$') || \
            int(s.nodes.replace('%', '')) > int(self[i - 1].nodes.replace('%', '')))")
        .message("each step needs more nodes than the previous one, because nodes is cumulative: increase it"))]
    #[x_kube(validation = Rule::new("self.all(i, s, i == 0 || !s.nodes.matches('^[0-9]{1,5}$') || \
            !self[i - 1].nodes.matches('^[0-9]{1,5}$') || int(s.nodes) > int(self[i - 1].nodes))")
        .message("each step needs more nodes than the previous one, because nodes is cumulative: increase it"))]
    pub steps: Vec<RolloutStep>,
    /// The conditions that a generation must meet to advance.
    #[serde(default)]
    pub gates: RolloutGates,
    /// How many selected nodes may be unreachable, such as 5 or 1% (rounded down). The rollout waits while its waves have more.
    /// It rolls back if they became unreachable after the update was sent. Default: 1%.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_unreachable: Option<NodeShare>,
    /// Whether a failed gate rolls back to the previous generation. If false, the rollout halts until the gate passes or you
    /// promote or abort it. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_rollback: Option<bool>,
    /// Commit-confirm timeout, 10s to 1h. An agent that has no contact with the operator for this long after applying the
    /// filter rolls back to its previous plan, even across a restart. If the operator stays unreachable for the same time
    /// again, the agent reapplies the plan. The shortest timeout of a node's filters applies. Default: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("!self.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$') || duration(self) >= duration('10s')")
        .message("confirmTimeout is too short to span several heartbeats: write 10s or more"))]
    pub confirm_timeout: Option<Duration>,
}

/// One wave.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct RolloutStep {
    /// The cumulative number of nodes in this step, including canaries and earlier steps: 3, or 10% (rounded up).
    #[x_kube(validation = Rule::new("!(self in ['0', '0%'])")
        .message("a step without nodes does nothing: write 1 or more, or remove the step"))]
    pub nodes: NodeShare,
    /// How long to watch the gates after the wave's nodes are updated, up to 168h. Default: no hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
}

/// The conditions that a generation must meet to advance.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct RolloutGates {
    /// How many nodes may reject the generation. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100_000))]
    pub max_rejects: Option<u32>,
    /// The allowed increase in the fraction of packets dropped, such as "0.05". Updated nodes are compared with the others.
    /// Needs 100 packets per second. Default: not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_drop_ratio: Option<Ratio>,
    /// The allowed increase in the fraction of VIP packets that reach no backend, such as "0.01". These are packets that have
    /// no backend or route, or are too large. Needs 100 packets per second. Default: not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_balancer_error_ratio: Option<Ratio>,
    /// The time limit in nanoseconds for an ordinary packet that matches no rule, through all policies of an updated node. The
    /// node measures it when it loads the program. Default: not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000))]
    pub max_ns_per_packet: Option<u32>,
}

text_type! {
    /// A number or percentage of nodes.
    NodeShare, {
        "type": "string",
        "maxLength": 5,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^((100|[1-9]?[0-9])%|0|[1-9][0-9]{0,4})$')",
            "messageExpression": "'\"' + self + '\" is not a node count: write a number such as 3 or a percentage such as 10%'"
        }]
    }
}

text_type! {
    /// A number from 0 to 1.
    Ratio, {
        "type": "string",
        "maxLength": 8,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^(0([.][0-9]{1,6})?|1([.]0{1,6})?)$')",
            "messageExpression": "'\"' + self + '\" is not a ratio: write a number from 0 to 1, such as 0.05'"
        }]
    }
}

text_type! {
    /// A duration of up to 168h.
    Hold, {
        "type": "string",
        "maxLength": 16,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$')",
            "messageExpression": "'\"' + self + '\" is not a duration: write \"30s\", \"10m\" or \"24h\"'"
        }, {
            "rule": "!self.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$') || duration(self) <= duration('168h')",
            "messageExpression": "'\"' + self + '\" is out of range: write a time up to 168h'"
        }]
    }
}

impl Rollout {
    pub const DEFAULT_MAX_UNREACHABLE: &str = "1%";
}

impl Hold {
    /// Returns `None` if the text is not a duration. The schema rejects such text.
    pub fn to_std(&self) -> Option<std::time::Duration> {
        Duration(self.0.clone()).to_std()
    }
}

/// Progress of the latest generation's rollout.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct RolloutStatus {
    /// Advancing, Holding, Paused, Halted, RolledBack or Done.
    pub phase: RolloutPhase,
    /// The current wave and the number of waves, such as `2/3`.
    #[schemars(length(max = 32))]
    pub wave: String,
    /// Nodes that have confirmed the generation.
    pub updated: u32,
    /// All nodes of the rollout.
    pub total: u32,
    /// What the rollout is waiting for, or why it stopped and how to proceed.
    #[schemars(length(max = 1024))]
    pub message: String,
}

/// The phase of a rollout.
#[derive(
    JsonSchema,
    Serialize,
    Deserialize,
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    strum::Display,
    strum::EnumString,
)]
#[schemars(inline)]
pub enum RolloutPhase {
    /// The wave's nodes are being updated.
    #[default]
    Advancing,
    /// The wave is complete, and the gates are being watched.
    Holding,
    /// A user paused the rollout.
    Paused,
    /// A gate failed, and autoRollback is false.
    Halted,
    /// A gate failed or a user aborted the rollout. Nodes return to the previous generation.
    RolledBack,
    /// All waves have finished.
    Done,
}
