//! Renders the API's status types, with one file per kind.

mod address_pool;
mod address_set;
mod balancer;
mod bgp_peer;
mod conditions;
pub(crate) mod filter;
pub(crate) mod node;
mod protection;
mod readiness;
mod stall;
mod summary;
pub(crate) mod uninstalled;

use serde_json::Value;
use sluice_crds::Condition;

use crate::input::{Detail, StatusInput};
use crate::progress::NodeCounts;
use conditions::Conditions;

/// Returns the object's `status` as JSON. `previous` supplies the transition times of unchanged conditions.
pub fn object_status(
    input: &StatusInput,
    counts: &NodeCounts,
    previous: &[Condition],
    now: jiff::Timestamp,
) -> Value {
    match &input.detail {
        Detail::Filter(filter) => {
            serde_json::to_value(filter::filter_status(input, filter, counts, previous, now))
        }
        Detail::Balancer(balancer) => {
            serde_json::to_value(balancer::balancer_status(input, balancer, counts, previous, now))
        }
        Detail::Set(set) => serde_json::to_value(address_set::set_status(input, set, counts, previous, now)),
        Detail::Protection(info) => {
            serde_json::to_value(protection::protection_status(input, info, counts, previous, now))
        }
        Detail::AddressPool(info) => {
            serde_json::to_value(address_pool::pool_status(input, info, previous, now))
        }
        Detail::BgpPeer(sessions) => {
            serde_json::to_value(bgp_peer::peer_status(input, sessions, counts, previous, now))
        }
        Detail::Mitigation(record) => {
            serde_json::to_value(protection::mitigation_status(input, record, counts, previous, now))
        }
    }
    .expect("a status has string keys only")
}

/// Returns the conditions of [`object_status`] alone.
pub fn object_conditions(input: &StatusInput, counts: &NodeCounts, now: jiff::Timestamp) -> Vec<Condition> {
    let conditions = Conditions::new(&[], input.generation, now);
    match &input.detail {
        Detail::Mitigation(record) if record.kind.escalation().is_some() => {
            protection::mitigation_status(input, record, counts, &[], now).conditions
        }
        Detail::Filter(_)
        | Detail::Balancer(_)
        | Detail::Protection(_)
        | Detail::BgpPeer(_)
        | Detail::Mitigation(_) => conditions.of_policy(input, counts),
        Detail::AddressPool(info) => address_pool::pool_status(input, info, &[], now).conditions,
        Detail::Set(set) => conditions.of_set(input, set, counts),
    }
}
