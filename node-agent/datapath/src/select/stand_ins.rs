//! Finds the XDP filters that run at tc ingress while the kernel gives an interface no XDP program of Sluice.
//!
//! They stay selected for XDP too. Each apply therefore tries that hook again, and tc gives a filter up only after XDP runs it.

use sluice_plan::{AttachMode, Hook, NodePlan};

use super::filters_at;
use super::interface::LocalInterface;
use super::without_ethernet::has_xdp_rule;
use crate::preflight;

/// Returns the positions of the interface's XDP filters that tc can run. It runs them without their challenges and bans.
pub fn stand_ins(plan: &NodePlan, interface: &LocalInterface) -> Vec<usize> {
    // `hook_on` decides about an interface without Ethernet.
    if interface.without_ethernet || !preflight::tcx() {
        return Vec::new();
    }
    let mut filters = filters_at(plan, interface, Hook::Xdp);
    filters.retain(|position| {
        let part = &plan.filters.parts[*position];
        let is_defence = part.is_sampled() || part.spares_flows;
        part.attach == AttachMode::Auto && !is_defence && !has_xdp_rule(plan, part)
    });
    filters
}

/// Returns the position in `next` of a filter that tc runs under `active`, and whose new version needs XDP.
pub fn lost_stand_in(active: &NodePlan, next: &NodePlan, interface: &LocalInterface) -> Option<usize> {
    let running = stand_ins(active, interface);
    let is_running = |position: &usize| {
        let uid = &next.filters.parts[*position].policy.uid;
        running.iter().any(|before| active.filters.parts[*before].policy.uid == *uid)
    };
    let kept = stand_ins(next, interface);
    filters_at(next, interface, Hook::Xdp)
        .into_iter()
        .filter(is_running)
        .find(|position| !kept.contains(position))
}
