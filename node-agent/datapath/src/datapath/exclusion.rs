//! Keeps a filter that cannot run on an interface from blocking the other policies there.
//!
//! A filter that is not active on the interface yet is left out of the program. An active filter is never left out, because that
//! would stop enforcing it: the interface keeps its previous program instead.

use sluice_plan::{AttachMode, FilterPart, Hook, NodePlan};
use sluice_problem::{Problem, Reason};

use super::attachments::Attachments;
use crate::bpf::LinkMode;
use crate::error::{Error, Result};
use crate::load::vlan_metadata;
use crate::select::{Exclusion, LocalInterface, Selection, lost_stand_in, matches_on_tags, selects};

/// The filters that the node enforces before the next plan.
#[derive(Clone, Copy)]
pub struct Enforcement<'a> {
    pub attachments: &'a Attachments,
    /// `None` before the first plan.
    pub active_plan: Option<&'a NodePlan>,
}

impl Enforcement<'_> {
    /// Whether the attached program may enforce some version of this filter. Before the first plan, a program that an earlier
    /// agent attached is assumed to enforce every filter that it did not exclude.
    pub fn is_active(self, selection: &Selection, filter: &FilterPart) -> bool {
        let is_earlier_version = |part: &FilterPart| {
            part.policy.uid == filter.policy.uid
                && part.hook == filter.hook
                && selects(&part.interfaces, &selection.interface)
        };
        self.attachments.may_enforce(selection.attach_point(), filter)
            && self.active_plan.is_none_or(|plan| plan.filters.parts.iter().any(is_earlier_version))
    }

    /// Returns the selection's filters for [`find_rejected`]. Unchanged filters come first and new ones last, so that a program
    /// that is only too large as a whole is attributed to the latest change.
    pub fn oldest_first(self, plan: &NodePlan, selection: &Selection) -> Vec<usize> {
        let active_filters = self.active_plan.map_or(&[][..], |active| &active.filters.parts);
        let mut filters = selection.filters.clone();
        filters.sort_by_cached_key(|filter| {
            let part = &plan.filters.parts[*filter];
            let is_new = !self.is_active(selection, part);
            let has_changed = active_filters.iter().all(|active| active.policy != part.policy);
            (is_new, has_changed)
        });
        filters
    }
}

/// If the interface strips VLAN tags that an XDP filter matches on, reads the tags from XDP metadata or rejects the filter.
pub fn handle_stripped_tags(enforcement: Enforcement<'_>, plan: &NodePlan, selection: &mut Selection) {
    if selection.variant.hook != Hook::Xdp {
        return;
    }
    let Some(fix) = selection.interface.vlan_stripping_fix.clone() else { return };
    let filters: Vec<usize> =
        selection.filters.iter().copied().filter(|filter| matches_on_tags(plan, *filter)).collect();
    if !filters.is_empty() && can_read_tags(enforcement.attachments, selection) {
        selection.variant.bound_to = Some(selection.interface.ifindex);
        selection.attach = AttachMode::Native;
        return;
    }

    for filter in filters {
        let part = &plan.filters.parts[filter];

        let detail = format!(
            "VLAN tags are removed before XDP sees the frame, and XdpFilter/{} matches on them: {fix}, or use \
             attach.hook TcIngress",
            part.policy.name
        );
        let problem = Problem::new(Reason::VlanTagsStripped, detail);
        if enforcement.is_active(selection, part) {
            selection.interface.rejection.get_or_insert(problem);
        } else {
            let error = Error::InterfaceRefused { interface: selection.interface.name.clone(), problem };
            selection.exclude(plan, Exclusion { filter, problem: Problem::from(&error) });
        }
    }
}

/// Rejects an edit that makes a filter need XDP, on an interface where only tc can enforce it.
pub fn keep_stand_ins(
    enforcement: Enforcement<'_>,
    plan: &NodePlan,
    interfaces: &[LocalInterface],
) -> Result<()> {
    let Some(active) = enforcement.active_plan else { return Ok(()) };
    let without_xdp = enforcement.attachments.without_xdp();
    for interface in interfaces.iter().filter(|interface| without_xdp.contains(&interface.ifindex)) {
        let Some(filter) = lost_stand_in(active, plan, interface) else { continue };
        let policy = &plan.filters.parts[filter].policy;
        let detail = format!(
            "interface {} cannot use XDP, and XdpFilter/{} now needs it for Redirect, connection, queues or attach.mode: undo \
             that edit, or free the hook",
            interface.name, policy.name
        );
        let problem = Problem::new(Reason::AttachRefused, detail);
        return Err(Error::FilterRejected { uid: policy.uid.clone(), problem });
    }
    Ok(())
}

/// Bisects for the first of `filters` whose addition makes the load fail. Fails if no filter is the cause.
///
/// `error` is the rejection of all filters together. `try_load` loads a program with the given filters.
pub fn find_rejected(
    plan: &NodePlan,
    filters: &[usize],
    mut error: Error,
    mut try_load: impl FnMut(&[usize]) -> Result<()>,
) -> Result<Exclusion> {
    // The first `failing` filters are rejected together, and every list shorter than `low` is accepted.
    let mut low = 0;
    let mut failing = filters.len();
    while low < failing {
        let middle = usize::midpoint(low, failing);
        match try_load(&filters[..middle]) {
            Ok(()) => low = middle + 1,
            Err(rejection) if is_rejection(&rejection) => {
                failing = middle;
                error = rejection;
            }
            Err(other) => return Err(other),
        }
    }

    let Some(&filter) = filters[..failing].last() else { return Err(error) };
    let detail = format!("XdpFilter/{}: {error}", plan.filters.parts[filter].policy.name);
    Ok(Exclusion { filter, problem: Problem::new(error.reason(), detail) })
}

/// Whether a load failed because of the program itself.
pub fn is_rejection(error: &Error) -> bool {
    matches!(error, Error::VerifierRefused { .. } | Error::ProgramTooLarge { .. })
}

/// Whether the program could read stripped VLAN tags from XDP metadata.
///
/// Metadata exists only in native mode. An interface that runs in generic mode stays there, because a change would leave a gap.
fn can_read_tags(attachments: &Attachments, selection: &Selection) -> bool {
    let will_be_native = match selection.attach {
        AttachMode::Native => true,
        AttachMode::Generic => false,
        AttachMode::Auto => {
            attachments.mode_at(selection.attach_point()).is_none_or(|mode| mode == LinkMode::Native)
        }
    };
    selection.interface.has_vlan_metadata && will_be_native && vlan_metadata::is_available()
}
