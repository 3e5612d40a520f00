//! A validated XdpProtection.

use std::time::Duration;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use sluice_plan::{
    Approval, Capacity, ConnectionLimit, GuardSettings, LimitSettings, Load, Rejection, Standby,
    StandbyDefence,
};

use crate::cluster::CLUSTER;
use crate::filter::{Action, Filter, Malformed, Mode};
use crate::selection::{AttachMode, Hook, Interfaces, NodeSelector, ObjectRef};
use crate::upstream::Upstream;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protection {
    pub object: ObjectRef,
    pub nodes: NodeSelector,
    pub interfaces: Interfaces,
    /// Empty means every destination.
    pub targets: Vec<IpNet>,
    pub mode: ProtectionMode,
    pub threshold: Threshold,
    pub never_drop: Vec<IpNet>,
    /// Names of address sets.
    pub never_drop_sets: Vec<String>,
    pub hold_down: Duration,
    pub max_mitigations: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disabled_defences: Vec<Defence>,
    /// A limit that a node proposes needs no approval.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_automatic_share: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream: Option<Upstream>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capacities: Vec<Capacity>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub request_capacities: Vec<Capacity>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub connection_limits: Vec<ConnectionLimit>,
}

/// The effects of the users' and the leader's decisions on the standby defences of one protection.
#[derive(Clone, Debug, Default)]
pub struct StandbyDecisions {
    pub rejections: Vec<Rejection>,
    pub approved_limits: Vec<(Load, Capacity)>,
    pub automatic_limits: Vec<(Load, Capacity)>,
    /// The load balancers' capacities that their backends exceed together.
    pub divided_capacities: Vec<(Load, Capacity)>,
    pub rejected_limits: Vec<Rejection>,
    pub approvals: Vec<Approval>,
    /// See [`GuardSettings::lowered`].
    pub lowered: Vec<(IpNet, u32)>,
    pub is_paused: bool,
}

/// A mitigation that needs no pattern, because it tells clients from a flood by their behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Defence {
    SynChallenge,
    OutOfStateTcp,
    UnrequestedUdp,
    HeavySources,
    NoReceiver,
    EchoLimit,
    Capacity,
    DnsTruncation,
}

impl From<StandbyDefence> for Defence {
    fn from(defence: StandbyDefence) -> Defence {
        match defence {
            StandbyDefence::SynChallenge => Defence::SynChallenge,
            StandbyDefence::OutOfStateTcp => Defence::OutOfStateTcp,
            StandbyDefence::UnrequestedUdp => Defence::UnrequestedUdp,
            StandbyDefence::NoReceiver => Defence::NoReceiver,
            StandbyDefence::EchoLimit => Defence::EchoLimit,
            StandbyDefence::Capacity => Defence::Capacity,
            StandbyDefence::HeavySources => Defence::HeavySources,
            StandbyDefence::DnsTruncation => Defence::DnsTruncation,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProtectionMode {
    Auto,
    Approve,
    Observe,
}

/// Traffic counts as a flood if it exceeds either rate and also `baseline_factor` times the baseline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Threshold {
    pub packets_per_second: u64,
    pub bits_per_second: u64,
    pub baseline_factor: u32,
}

impl Default for Threshold {
    fn default() -> Threshold {
        Threshold { packets_per_second: 20_000, bits_per_second: 500_000_000, baseline_factor: 4 }
    }
}

impl Protection {
    /// Whether nodes enforce the limits that they propose.
    pub fn limits_automatically(&self) -> bool {
        self.has_automatic_share && self.mode == ProtectionMode::Auto
    }

    /// Returns the filter without rules that attaches the sampling program to the selected interfaces.
    pub fn sampling_filter(&self) -> Filter {
        Filter {
            object: self.object.clone(),
            nodes: self.nodes.clone(),
            interfaces: self.interfaces.clone(),
            attach: AttachMode::Auto,
            hook: Hook::Xdp,
            mode: Mode::Enforce,
            priority: 0,
            default_action: Action::Next,
            malformed: Malformed::Pass,
            allow_established: false,
            rules: Vec::new().into(),
            expires: None,
            rollout: None,
            steering: Vec::new(),
            upstream: None,
            standby: None,
        }
    }

    /// Returns the settings of the nodes' guards. Outside the mode Auto, they propose rules and arm only the approved ones.
    pub fn standby(&self, samples_per_second: u32, decisions: StandbyDecisions) -> Standby {
        let is_automatic = self.mode == ProtectionMode::Auto && !decisions.is_paused;
        let mut limits = LimitSettings {
            requests: self.request_capacities.clone(),
            approved_requests: decisions.approved(Load::Requests),
            ..LimitSettings::default()
        };
        let approved = decisions.approved(Load::NewFlows);

        // In the mode Auto, no defence needs an approval.
        let mut approvals = if is_automatic { Vec::new() } else { decisions.approvals };
        if is_automatic && self.has_automatic_share {
            limits.automatic = decisions.automatic_limits;
            limits.rejected = decisions.rejected_limits;
            approvals.push(fair_share_approval(IpNet::V4(Ipv4Net::default())));
            approvals.push(fair_share_approval(IpNet::V6(Ipv6Net::default())));
        }

        limits.automatic.extend(decisions.divided_capacities);

        Standby {
            protection: self.object.uid.clone(),
            defences: self.listed_defences(decisions.is_paused),
            targets: self.targets.clone(),
            packets_per_second: self.threshold.packets_per_second,
            bits_per_second: self.threshold.bits_per_second,
            hold_down_ms: u64::try_from(self.hold_down.as_millis()).unwrap_or(u64::MAX),
            never_drop: self.never_drop.clone(),
            exempt_sets: self.never_drop_sets.iter().cloned().chain([CLUSTER.to_owned()]).collect(),
            rejections: decisions.rejections,
            samples_per_second,
            capacities: self.capacities.clone(),
            needs_approval: self.mode != ProtectionMode::Auto,
            approved,
            limits,
            connection_limits: self.connection_limits.clone(),
            guard: GuardSettings {
                disabled: self.disabled_in_guard(is_automatic),
                lowered: decisions.lowered,
                approvals,
            },
        }
    }

    /// Returns the enabled defences among [`StandbyDefence::LISTED`].
    fn listed_defences(&self, is_paused: bool) -> Vec<StandbyDefence> {
        if is_paused {
            return Vec::new();
        }
        let is_enabled = |defence: &StandbyDefence| match self.mode {
            ProtectionMode::Auto => !self.disables(*defence),
            ProtectionMode::Approve => *defence == StandbyDefence::Capacity,
            ProtectionMode::Observe => false,
        };
        StandbyDefence::LISTED.into_iter().filter(is_enabled).collect()
    }

    /// Returns the disabled defences for the guard's settings. An automatic protection omits those that [`Self::listed_defences`]
    /// already leaves out.
    fn disabled_in_guard(&self, is_automatic: bool) -> Vec<StandbyDefence> {
        let mut disabled = Vec::new();
        for defence in StandbyDefence::ALL {
            let is_decided_by_list = is_automatic && StandbyDefence::LISTED.contains(&defence);
            if self.disables(defence) && !is_decided_by_list {
                disabled.push(defence);
            }
        }
        disabled
    }

    fn disables(&self, defence: StandbyDefence) -> bool {
        self.disabled_defences.contains(&Defence::from(defence))
    }
}

impl StandbyDecisions {
    fn approved(&self, load: Load) -> Vec<Capacity> {
        let limits = self.approved_limits.iter().filter(|(limited_load, _)| *limited_load == load);
        limits.map(|(_, capacity)| capacity.clone()).collect()
    }
}

/// Approves the fair share on all ports of the target. The plan expresses `fairShare: Auto` in this form.
fn fair_share_approval(target: IpNet) -> Approval {
    let defence = StandbyDefence::HeavySources;
    Approval { target, defence, vector: defence.counter().to_owned(), destination_port: None }
}
