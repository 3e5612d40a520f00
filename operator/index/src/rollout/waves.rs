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
        (self.canaries && canary) || self.up_to.is_some_and(|up_to| place(policy, node) <= up_to)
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
fn place(policy: &str, node: &str) -> u64 {
    let Hash(bytes) = Hash::of(format!("{policy}\n{node}").as_bytes());
    bytes.iter().take(8).fold(0, |place, byte| place << 8 | u64::from(*byte))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wave {
    Canaries,
    Step(Share),
    Rest,
}

/// Returns the waves of a rollout in order, each with its hold in milliseconds.
pub(crate) fn waves(rollout: &Rollout) -> Vec<(Wave, i64)> {
    let hold = |hold: std::time::Duration| i64::try_from(hold.as_millis()).unwrap_or(i64::MAX);
    let first = rollout.steps.first().map_or(0, |step| hold(step.hold));
    let mut waves: Vec<_> = rollout.canary.iter().map(|_| (Wave::Canaries, first)).collect();
    waves.extend(rollout.steps.iter().map(|step| (Wave::Step(step.nodes), hold(step.hold))));
    if rollout.steps.last().is_none_or(|step| step.nodes != Share::Percent(100)) {
        waves.push((Wave::Rest, 0));
    }
    waves
}

impl Wave {
    /// Returns the cutoff of this wave, which includes everything that `before` covers.
    pub fn reach(self, policy: &str, nodes: &[NodeObservation], before: WaveCutoff) -> WaveCutoff {
        let reach = match self {
            Wave::Canaries => WaveCutoff { canaries: true, up_to: None },
            Wave::Step(Share::Percent(100)) | Wave::Rest => WaveCutoff::ALL,
            Wave::Step(share) => WaveCutoff { canaries: true, up_to: up_to(share, policy, nodes) },
        };
        before.or(reach)
    }
}

/// Returns the hash of the last node within `share`, or `None` if the canaries alone fill it.
fn up_to(share: Share, policy: &str, nodes: &[NodeObservation]) -> Option<u64> {
    let mut places: Vec<u64> =
        nodes.iter().filter(|node| !node.canary).map(|node| place(policy, node.name)).collect();
    places.sort_unstable();
    let canaries = nodes.len() - places.len();
    let others = share.at_least(nodes.len()).saturating_sub(canaries);
    places.get(others.checked_sub(1)?).copied()
}
