//! A validated XdpProtection.

use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_plan::{Rejection, Standby, StandbyDefence};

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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream: Option<Upstream>,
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
}

impl From<StandbyDefence> for Defence {
    fn from(defence: StandbyDefence) -> Defence {
        match defence {
            StandbyDefence::SynChallenge => Defence::SynChallenge,
            StandbyDefence::OutOfStateTcp => Defence::OutOfStateTcp,
            StandbyDefence::UnrequestedUdp => Defence::UnrequestedUdp,
            StandbyDefence::NoReceiver => Defence::NoReceiver,
            StandbyDefence::EchoLimit => Defence::EchoLimit,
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
            rules: Vec::new(),
            expires: None,
            rollout: None,
            steering: Vec::new(),
            upstream: None,
            standby: None,
        }
    }

    /// Returns the defences that nodes may arm by themselves. Only the mode Auto has any.
    pub fn standby(&self, samples_per_second: u32, rejections: Vec<Rejection>) -> Option<Standby> {
        let is_on = |defence: &StandbyDefence| !self.disabled_defences.contains(&Defence::from(*defence));
        let defences: Vec<_> = StandbyDefence::ALL.into_iter().filter(is_on).collect();
        (self.mode == ProtectionMode::Auto && !defences.is_empty()).then(|| Standby {
            protection: self.object.uid.clone(),
            defences,
            targets: self.targets.clone(),
            packets_per_second: self.threshold.packets_per_second,
            bits_per_second: self.threshold.bits_per_second,
            hold_down_ms: u64::try_from(self.hold_down.as_millis()).unwrap_or(u64::MAX),
            never_drop: self.never_drop.clone(),
            exempt_sets: self.never_drop_sets.iter().cloned().chain([CLUSTER.to_owned()]).collect(),
            rejections,
            samples_per_second,
        })
    }
}
