//! The facts about one object from which its status is built: common fields and one variant per kind.

mod address_set;
mod balancer;
mod filter;

use std::collections::BTreeSet;
use std::sync::Arc;

use sluice_crds::PoolUsage;
use sluice_flood::mitigation::{Mitigation, MitigationPhase};
use sluice_index::MissingAgent;
use sluice_lint::Warning;
use sluice_plan::Hash;
use sluice_policy::ProtectionMode;
use sluice_problem::{Problem, Reason};
use sluice_proto::v1::BgpSession;

use crate::nodes::upstream::UpstreamInfo;
pub use address_set::{FeedInfo, SetInfo, SetSize};
pub use balancer::{BackendInfo, BalancerInfo};
pub use filter::{FilterInfo, RolloutInfo};

/// What the operator knows about an object before it looks at any node's report.
#[derive(Clone, Debug, Default)]
pub struct StatusInput {
    pub uid: String,
    pub generation: i64,
    /// Incarnation of the current epochs. A lost store may have used the same generation for another version.
    pub incarnation: u64,
    pub hash: Option<Hash>,
    /// Set if validation, the compiler or an older VIP claim rejected the newest generation.
    pub rejection: Option<Problem>,
    /// The older generation that stays active while the newest is rejected.
    pub active_generation: Option<i64>,
    /// The selected nodes, sorted by name.
    pub nodes: Arc<[Expected]>,
    /// Selected nodes whose agent has never connected.
    pub missing_agents: Arc<[MissingAgent]>,
    /// The nodes that Kubernetes reports as not Ready.
    pub unready_nodes: Arc<BTreeSet<String>>,
    /// Wall-clock time in Unix milliseconds, for comparison with the creation times in `missing_agents`.
    pub at: i64,
    /// The problem if another object is deleted but still enforced. That object has no status left for
    /// GitOps tools to read.
    pub blocked_deletion: Option<Problem>,
    pub upstream: UpstreamInfo,
    pub cni_conflict: Option<sluice_index::CniConflict>,
    pub detail: Detail,
}

/// The part of the input that depends on the kind.
#[derive(Clone, Debug)]
pub enum Detail {
    Filter(FilterInfo),
    Balancer(BalancerInfo),
    Set(SetInfo),
    Protection(ProtectionInfo),
    Mitigation(Arc<Mitigation>),
    /// The sessions that the status lists.
    BgpPeer(Vec<BgpSession>),
    AddressPool(PoolInfo),
}

#[derive(Clone, Debug, Default)]
pub struct PoolInfo {
    pub ipv4: Option<PoolUsage>,
    pub ipv6: Option<PoolUsage>,
    /// The problem if the pool does not work as written.
    pub problem: Option<Problem>,
    /// Describes a range that only a static route can bring to the nodes.
    pub unannounced: Option<String>,
}

impl PoolInfo {
    /// Returns the usage of each IP family that the pool has.
    pub fn families(&self) -> impl Iterator<Item = (&'static str, PoolUsage)> {
        [("IPv4", self.ipv4), ("IPv6", self.ipv6)]
            .into_iter()
            .filter_map(|(name, usage)| Some((name, usage?)))
    }
}

#[derive(Clone, Debug, Default)]
pub struct ProtectionInfo {
    /// `None` if no generation was ever valid.
    pub mode: Option<ProtectionMode>,
    pub active_mitigations: u32,
    /// Samples of ordinary traffic that the leader's detector has.
    pub baseline_samples: u64,
    /// A user has paused automatic dropping in the whole fleet.
    pub is_paused: bool,
}

impl ProtectionInfo {
    pub fn warning(&self) -> Option<sluice_crds::FilterWarning> {
        self.is_paused.then(|| sluice_crds::FilterWarning {
            rule: None,
            reason: Reason::Paused.to_string(),
            message: "automatic dropping is paused: run `kubectl sluice mitigations resume`".to_owned(),
        })
    }
}

impl Default for Detail {
    fn default() -> Detail {
        Detail::Filter(FilterInfo::default())
    }
}

/// The plan or set contents that a node must have to enforce the object. Keep it small, because there is one for every object on
/// every node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expected {
    pub node: Arc<str>,
    pub plan: Hash,
    /// The object's generation in that plan. `None` for a set, and if the plan lacks the object.
    pub generation: Option<i64>,
    /// The problem if the newer version is withheld from the node.
    pub withheld: Option<Box<Problem>>,
}

impl StatusInput {
    pub fn filter(&self) -> Option<&FilterInfo> {
        if let Detail::Filter(filter) = &self.detail { Some(filter) } else { None }
    }

    pub fn balancer(&self) -> Option<&BalancerInfo> {
        if let Detail::Balancer(balancer) = &self.detail { Some(balancer) } else { None }
    }

    pub fn mitigation(&self) -> Option<&Arc<Mitigation>> {
        if let Detail::Mitigation(mitigation) = &self.detail { Some(mitigation) } else { None }
    }

    /// Whether it is a mitigation that no node or router should have. Lists of policies leave these out.
    pub fn is_record_only(&self) -> bool {
        self.mitigation()
            .is_some_and(|record| !record.is_on_nodes() && record.phase != MitigationPhase::Announced)
    }

    /// Returns the rejection, unless it is an unconfirmed mass deletion, during which the object stays active.
    pub fn own_rejection(&self) -> Option<&Problem> {
        self.rejection.as_ref().filter(|rejection| rejection.reason != Reason::MassDeletion)
    }

    pub fn rollout(&self) -> Option<&RolloutInfo> {
        self.filter()?.rollout.as_ref()
    }

    pub fn expired_at(&self) -> Option<i64> {
        self.filter()?.expired_at
    }

    pub fn warnings(&self) -> &[Warning] {
        self.filter().map_or(&[], |filter| &filter.warnings)
    }
}
