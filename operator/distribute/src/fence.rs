//! Epoch fencing, which keeps a replica from serving an epoch older than the one that a node enforces.

use sluice_plan::Epoch;
use sluice_proto::v1;
use sluice_raft::{Lineage, PlanOrigin, State};

/// The node's epoch, which is ahead of this store or belongs to another store.
#[derive(Debug, PartialEq, Eq)]
pub struct EpochAhead(pub Epoch);

/// Returns the origin of the plan that the agent has verified, if it has one.
pub fn verified_origin(hello: &v1::Hello) -> Option<PlanOrigin> {
    Some(PlanOrigin { cluster_id: hello.cluster_id.clone(), epoch: from_wire(hello.last_epoch?) })
}

/// Returns the origin of the plan that the node's programs run, even if its agent cannot verify that plan.
pub fn running_origin(hello: &v1::Hello) -> Option<PlanOrigin> {
    verified_origin(hello).or_else(|| {
        let summary = hello.enforced.as_ref()?;
        let epoch = from_wire(summary.unverified_epoch?);
        Some(PlanOrigin { cluster_id: summary.unverified_cluster_id.clone(), epoch })
    })
}

/// Whether an agent with a plan of this origin accepts the epochs of `state`.
pub fn is_behind(origin: &PlanOrigin, state: &State, our_cluster: &str) -> bool {
    check(Some(origin.epoch), &origin.cluster_id, state.epoch, our_cluster).is_ok()
}

/// Whether the store may replace the node's plan.
pub fn may_serve(node: &str, origin: &PlanOrigin, state: &State, our_cluster: &str) -> bool {
    let is_allowed = state.blob::<Lineage>().is_none_or(|lineage| lineage.allows(node, origin, our_cluster));
    is_allowed && is_behind(origin, state, our_cluster)
}

/// Checks that `ours` may follow the enforced epoch. Within an incarnation, only epochs of the same store are comparable. A
/// higher incarnation follows all lower ones, from any store.
pub fn check(
    enforced: Option<Epoch>,
    enforced_cluster: &str,
    ours: Epoch,
    our_cluster: &str,
) -> Result<(), EpochAhead> {
    let Some(epoch) = enforced else { return Ok(()) };
    let same_store = enforced_cluster.is_empty() || enforced_cluster == our_cluster;
    let follows = epoch.incarnation < ours.incarnation || (same_store && epoch <= ours);
    if follows { Ok(()) } else { Err(EpochAhead(epoch)) }
}

pub fn from_wire(epoch: v1::Epoch) -> Epoch {
    let v1::Epoch { incarnation, term, index } = epoch;
    Epoch { incarnation, term, index }
}

pub fn to_wire(epoch: Epoch) -> v1::Epoch {
    let Epoch { incarnation, term, index } = epoch;
    v1::Epoch { incarnation, term, index }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_are_comparable_only_within_a_store_or_across_incarnations() {
        let ours = (1, 2, 10);
        let refused = |epoch| Err(EpochAhead(at(epoch)));
        for (enforced, cluster, ours, expected) in [
            (None, "", ours, Ok(())),
            (Some((1, 2, 9)), "a", ours, Ok(())),
            (Some((1, 2, 10)), "a", ours, Ok(())),
            (Some((1, 1, 99)), "a", ours, Ok(())),
            (Some((1, 2, 11)), "a", ours, refused((1, 2, 11))),
            (Some((1, 3, 1)), "a", ours, refused((1, 3, 1))),
            (Some((2, 0, 0)), "a", ours, refused((2, 0, 0))),
            // A lower epoch of another store is not comparable.
            (Some((1, 2, 3)), "b", ours, refused((1, 2, 3))),
            (Some((1, 9, 99)), "b", (2, 1, 4), Ok(())),
            (Some((2, 1, 4)), "b", (2, 1, 4), refused((2, 1, 4))),
            (Some((1, 2, 3)), "", ours, Ok(())),
        ] {
            let checked = check(enforced.map(at), cluster, at(ours), "a");
            assert_eq!(checked, expected, "{enforced:?} of {cluster:?} against {ours:?}");
        }
    }

    fn at((incarnation, term, index): (u64, u64, u64)) -> Epoch {
        Epoch { incarnation, term, index }
    }
}
