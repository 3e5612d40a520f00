//! Moves an interface's filters from XDP to tc ingress if they match on VLAN tags that XDP cannot see there.

use sluice_abi::dimension::{INNER_VLAN, OUTER_VLAN};
use sluice_plan::{AttachMode, Hook, NodePlan};

use super::filters_at;
use super::interface::LocalInterface;
use super::without_ethernet::{has_optional_xdp_parts, needs_xdp};
use crate::load::{matches_on_field, vlan_metadata};
use crate::preflight;
use crate::validate::mask;

/// Returns the positions of the XDP filters that run at tc ingress instead.
///
/// A filter's Pass overrides only the later filters of its own hook, so all filters move or none does. They stay if one of them needs
/// XDP, or if tc ingress has filters of its own. The defences against floods stay in XDP in any case.
pub fn filters_moving_to_tc(plan: &NodePlan, interface: &LocalInterface) -> Vec<usize> {
    if interface.vlan_stripping_fix.is_none() || !preflight::tcx() {
        return Vec::new();
    }
    let parts = &plan.filters.parts;
    let mut filters = filters_at(plan, interface, Hook::Xdp);
    filters.retain(|filter| !parts[*filter].is_sampled() && !parts[*filter].spares_flows);

    let can_move = |filter: &usize| {
        parts[*filter].attach == AttachMode::Auto
            && !needs_xdp(plan, *filter)
            && !has_optional_xdp_parts(plan, *filter)
    };
    let must_move = filters.iter().any(|filter| matches_on_tags(plan, *filter))
        && !(interface.has_vlan_metadata && vlan_metadata::is_available());
    if must_move && filters.iter().all(can_move) && filters_at(plan, interface, Hook::TcIngress).is_empty() {
        return filters;
    }
    Vec::new()
}

pub fn matches_on_tags(plan: &NodePlan, filter: usize) -> bool {
    let entries = mask(plan, |position| position == filter);
    [OUTER_VLAN, INNER_VLAN].into_iter().any(|field| matches_on_field(&plan.filters.tables, &entries, field))
}
