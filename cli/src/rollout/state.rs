//! Reads the state of a filter's rollout from the operator's status.

use anyhow::bail;
use sluice_crds::Kind;
use sluice_crds::RolloutPhase;
use sluice_problem::Reason;
use sluice_proto::v1::{ListPoliciesResponse, ListRequest, PolicyStatus, RolloutStatus};

use crate::connect::{Operator, answer};

/// Fetches a filter and its rollout. Fails if either does not exist.
pub async fn rollout_of(
    operator: &mut Operator,
    name: &str,
) -> anyhow::Result<(PolicyStatus, RolloutStatus)> {
    let response = answer(operator.list_policies(ListRequest { name: name.to_owned() }).await)?;
    with_rollout(name, filter_in(response))
}

/// Picks the XdpFilter from policies that share a name.
pub fn filter_in(response: ListPoliciesResponse) -> Option<PolicyStatus> {
    response.policies.into_iter().find(|policy| policy.kind == Kind::XdpFilter.name())
}

pub fn with_rollout(
    name: &str,
    filter: Option<PolicyStatus>,
) -> anyhow::Result<(PolicyStatus, RolloutStatus)> {
    let Some(filter) = filter else {
        bail!("there is no XdpFilter {name}: `kubectl sluice status` lists them");
    };
    match filter.rollout.clone() {
        Some(rollout) => Ok((filter, rollout)),
        None if is_rejected(&filter) => {
            bail!("the latest generation of XdpFilter {name} is rejected: {}", filter.message)
        }
        None => bail!("XdpFilter {name} has no spec.rollout: changes apply to all nodes at once"),
    }
}

/// Whether the operator rejected the latest generation. The rollout status then describes an earlier generation.
pub fn is_rejected(filter: &PolicyStatus) -> bool {
    let is_older = |rollout| generation(filter, rollout) != filter.generation;
    [Reason::Invalid, Reason::UnknownSet].contains(&Reason::named(&filter.reason))
        || filter.rollout.as_ref().is_some_and(is_older)
}

/// The phase `Done` only means that no wave is left. The nodes must also have programmed the generation.
pub fn is_complete(filter: &PolicyStatus) -> bool {
    let is_done = filter.rollout.as_ref().is_some_and(|rollout| phase_of(rollout) == RolloutPhase::Done);
    is_done && !is_rejected(filter) && (filter.ready == "True" || filter.programmed == filter.desired)
}

/// Returns the generation that is rolling out. A deletion has none, so the latest stands in.
pub fn generation(filter: &PolicyStatus, rollout: &RolloutStatus) -> i64 {
    if rollout.generation == 0 { filter.generation } else { rollout.generation }
}

/// A phase that this CLI does not know counts as Advancing.
pub fn phase_of(rollout: &sluice_proto::v1::RolloutStatus) -> RolloutPhase {
    rollout.phase.parse().unwrap_or_default()
}
