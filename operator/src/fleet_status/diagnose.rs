//! Answers requests to explain why a policy is or is not enforced on a node, using the reconciler's state.

use std::sync::Arc;

use sluice_crds::Kind;
use sluice_index::rollout::NodeObservation;
use sluice_index::{IndexEntry, ObjectKey, Policy};
use sluice_problem::Reason;
use sluice_status::diagnose;
use sluice_status::{DiagnoseInput, NodeDiagnosis, NodeState, ReportedBy, StatusInput};
use tokio::sync::oneshot;

use crate::clock::monotonic_now;
use crate::fleet_status::{FleetStatus, StatusSources};

/// A request to the reconciler. The reply is `None` if the node or the object does not exist.
pub struct DiagnoseRequest {
    pub key: ObjectKey,
    pub node: String,
    pub reply: oneshot::Sender<Option<Diagnosis>>,
}

/// A diagnosis and its context, all read at the same time.
pub struct Diagnosis {
    pub why: NodeDiagnosis,
    /// Newest generation of the object.
    pub generation: i64,
    pub uid: String,
    /// `None` if the node's agent has never connected.
    pub node: Option<Arc<NodeState>>,
}

impl StatusSources<'_> {
    /// Returns `None` if the node or the object does not exist.
    pub fn diagnose(&self, fleet_status: &FleetStatus, key: &ObjectKey, name: &str) -> Option<Diagnosis> {
        let node = self.registry.nodes().get(name);
        if node.is_none() && self.index.labels(name).is_none() && !self.ahead.contains_key(name) {
            return None;
        }

        let (input, _) = fleet_status.objects.get(key)?;
        // A mitigation selects the nodes of its protection.
        let owner =
            input.mitigation().map(|record| ObjectKey::new(Kind::XdpProtection, "", &record.protection));
        let entry = self.index.state().entries.get(owner.as_ref().unwrap_or(key))?;

        let why = match self.ahead.get(name) {
            Some(ahead) => NodeDiagnosis {
                programmed: false,
                by: ReportedBy::Operator,
                reason: Reason::EpochAhead,
                message: ahead.message(),
                enforced: None,
            },
            None => self.why(entry, input, name),
        };
        Some(Diagnosis { why, generation: input.generation, uid: input.uid.clone(), node: node.cloned() })
    }

    fn why(&self, entry: &IndexEntry, input: &StatusInput, name: &str) -> NodeDiagnosis {
        let labels = self.index.labels(name);
        let mismatch = labels.and_then(|labels| selector(entry)?.mismatch(labels));
        let now = monotonic_now();
        let all_observations = self.expected.rollouts.observations(self.registry, now);
        let observations: &[NodeObservation] = all_observations.get(&entry.uid).map_or(&[], Vec::as_slice);
        let wave = entry.rollout.as_ref().and_then(|rolling| rolling.wave_of(&entry.uid, observations, name));
        let node = self.registry.nodes().get(name).map(AsRef::as_ref);
        diagnose(&DiagnoseInput { input, name, node, mismatch, wave, now })
    }
}

/// Returns the node selector of the last valid version. Sets and pools are not assigned by a selector.
fn selector(entry: &IndexEntry) -> Option<&sluice_policy::NodeSelector> {
    match entry.last_valid.as_ref()? {
        Policy::Filter(filter) => Some(&filter.nodes),
        Policy::Balancer(balancer) => Some(&balancer.nodes),
        Policy::Protection(protection) => Some(&protection.nodes),
        Policy::BgpPeer(peer) => Some(&peer.nodes),
        Policy::Set(_) | Policy::AddressPool(_) => None,
    }
}

/// Returns the admin API's name for the component that reported the result, for the field `said_by`.
pub fn said_by(by: ReportedBy) -> &'static str {
    match by {
        ReportedBy::Operator => "operator",
        ReportedBy::Agent => "agent",
    }
}
