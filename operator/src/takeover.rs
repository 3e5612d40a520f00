//! Decides when the operator may replace a plan that its store did not issue.
//!
//! In a cluster, the leader admits each such node at once, and keeps its missing objects for it. `docs/design/takeover.md` explains the rule.

mod brought;
mod kept;
mod kept_class;
mod kept_set;
mod losses;
mod returns;
mod unloaded;

use sluice_address_set::AddressSet;
use sluice_checkpoint::Lease;
use sluice_policy::short_list;
use sluice_raft::{PlanOrigin, Raft};

pub use kept::{Kept, KeptByNode};
pub use kept_class::KeptObjects;
pub use losses::{Comparison, Loss};
pub use unloaded::UnloadedPolicies;

/// The number of losses that a node's status names.
const MAX_NAMED_LOSSES: usize = 8;

/// A user's confirmation of a loss.
pub struct Confirmation {
    pub given_up: GivenUp,
    /// The reply follows the commit.
    pub reply: tokio::sync::oneshot::Sender<()>,
}

/// The objects that the nodes may remove, because a user has confirmed it.
pub enum GivenUp {
    /// `recover`
    Everything,
    /// `unblock`
    Blocks(AddressSet),
}

/// The evidence that no other operator is running, which would take the nodes back.
#[derive(Clone)]
pub enum Exclusivity {
    /// A single replica holds the Lease.
    Lease(Box<Lease>),
    /// This many replicas are configured, and all of them follow this leader.
    AllReplicas(usize),
}

impl Exclusivity {
    pub fn holds(&self, raft: &Raft) -> bool {
        match self {
            Exclusivity::Lease(lease) => lease.is_valid(),
            Exclusivity::AllReplicas(configured) => {
                let members = raft.members();
                members.iter().filter(|member| member.votes && !member.silent).count() >= *configured
            }
        }
    }
}

/// A node that keeps a plan that this store did not issue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AheadNode {
    pub origin: PlanOrigin,
    /// The node's losses under the committed plan. `None` until the leader has compared the two.
    pub losses: Option<Vec<Loss>>,
    /// Whether the leader admits the node by itself once it would lose nothing.
    pub is_automatic: bool,
}

impl AheadNode {
    pub fn loses_nothing(&self) -> bool {
        self.losses.as_ref().is_some_and(Vec::is_empty)
    }

    pub fn message(&self) -> String {
        let fix = match self.losses.as_deref() {
            _ if !self.is_automatic => {
                "the operator's volume or checkpoint was lost or is an older copy; restore it, or run `kubectl sluice recover`".to_owned()
            }
            None | Some([]) => "the operator takes over once the other nodes and replicas have reported".to_owned(),
            Some(losses) => format!(
                "the node keeps its plan, because it would lose {}; apply it again with the sets and lists that it uses, or confirm the loss with `kubectl sluice recover`",
                short_list(losses, MAX_NAMED_LOSSES, ", ")
            ),
        };
        format!("has policies that the operator has no record of: {fix}")
    }
}

impl KeptObjects {
    pub fn message(&self) -> String {
        format!(
            "keeps what the operator has lost: {}; apply it again with the sets and lists that it uses, or give it up with `kubectl sluice recover`",
            short_list(&self.losses, MAX_NAMED_LOSSES, ", ")
        )
    }
}
