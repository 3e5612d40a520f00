//! Assigns nodes to waves. Canaries come first. A hash of the policy and the node orders the other nodes, and a wave covers all
//! hashes up to a cutoff. The cutoff is committed when the wave begins, so a node that joins later moves no other node between
//! waves.

use serde::{Deserialize, Serialize};
use sluice_plan::Hash;
use sluice_policy::{Rollout, Share};

use crate::rollout::NodeObservation;

/// The set of nodes that a rollout has reached. It grows with each wave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WaveCutoff {
    canaries: bool,
    /// The highest node hash that is covered.
    up_to: Option<u64>,
}

impl WaveCutoff {
    pub const ALL: WaveCutoff = WaveCutoff { canaries: true, up_to: Some(u64::MAX) };

    pub fn covers(self, policy: &str, node: &str, canary: bool) -> bool {
        (self.canaries && canary) || self.up_to.is_some_and(|up_to| node_hash(policy, node) <= up_to)
    }

    /// Counts the covered nodes.
    pub(crate) fn count(self, policy: &str, nodes: &[NodeObservation]) -> usize {
        nodes.iter().filter(|node| self.covers(policy, node.name, node.canary)).count()
    }

    fn or(self, other: WaveCutoff) -> WaveCutoff {
        WaveCutoff { canaries: self.canaries || other.canaries, up_to: self.up_to.max(other.up_to) }
    }
}

/// Returns the hash that orders a policy's nodes. It is the same on every replica.
fn node_hash(policy: &str, node: &str) -> u64 {
    let Hash(bytes) = Hash::of(format!("{policy}\n{node}").as_bytes());
    // The first eight bytes, as a big-endian number.
    bytes.iter().take(8).fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wave {
    pub scope: WaveScope,
    /// The time to wait after the wave is complete.
    pub hold_ms: i64,
}

/// The nodes that a wave reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaveScope {
    Canaries,
    Step(Share),
    Rest,
}

/// Returns the waves of a rollout in order.
pub(crate) fn waves(rollout: &Rollout) -> Vec<Wave> {
    let to_ms = |hold: std::time::Duration| i64::try_from(hold.as_millis()).unwrap_or(i64::MAX);
    let mut waves = Vec::new();
    if rollout.canary.is_some() {
        let hold_ms = rollout.steps.first().map_or(0, |step| to_ms(step.hold));
        waves.push(Wave { scope: WaveScope::Canaries, hold_ms });
    }
    for step in &rollout.steps {
        waves.push(Wave { scope: WaveScope::Step(step.nodes), hold_ms: to_ms(step.hold) });
    }
    if rollout.steps.last().is_none_or(|step| step.nodes != Share::Percent(100)) {
        waves.push(Wave { scope: WaveScope::Rest, hold_ms: 0 });
    }
    waves
}

impl WaveScope {
    /// Returns the cutoff of this wave, which includes everything that `before` covers.
    pub fn reach(self, policy: &str, nodes: &[NodeObservation], before: WaveCutoff) -> WaveCutoff {
        let reach = match self {
            WaveScope::Canaries => WaveCutoff { canaries: true, up_to: None },
            WaveScope::Step(Share::Percent(100)) | WaveScope::Rest => WaveCutoff::ALL,
            WaveScope::Step(share) => WaveCutoff { canaries: true, up_to: last_hash(share, policy, nodes) },
        };
        before.or(reach)
    }
}

/// Returns the hash of the last node within `share`, or `None` if the canaries alone fill it.
fn last_hash(share: Share, policy: &str, nodes: &[NodeObservation]) -> Option<u64> {
    let mut hashes: Vec<u64> =
        nodes.iter().filter(|node| !node.canary).map(|node| node_hash(policy, node.name)).collect();
    hashes.sort_unstable();
    let canaries = nodes.len() - hashes.len();
    let others = share.at_least(nodes.len()).saturating_sub(canaries);
    hashes.get(others.checked_sub(1)?).copied()
}
