//! Chooses a filter's hook on an interface without Ethernet, where no XDP program can run.

use sluice_abi::{Entry, EntryAction, entry_flags};
use sluice_plan::{AttachMode, Hook, NodePlan, ProgramKind};

use super::interface::LocalInterface;
use crate::load::{ban_rules, entries};
use crate::preflight;

/// Returns the hook at which the filter with this position runs on the interface.
///
/// Without Ethernet, an XDP filter joins the filters at tc ingress. If it cannot, it keeps its hook, and the swap reports why.
pub fn hook_on(interface: &LocalInterface, plan: &NodePlan, position: usize) -> Hook {
    let hook = plan.filters.parts[position].hook;
    if hook == Hook::Xdp && interface.without_ethernet && !needs_xdp(plan, position) && preflight::tcx() {
        return Hook::TcIngress;
    }
    hook
}

/// Whether the filter uses something that the tc program lacks.
fn needs_xdp(plan: &NodePlan, position: usize) -> bool {
    let part = &plan.filters.parts[position];
    let own_entries = part.first..part.end;
    let has_xdp_entry = entries(plan).take(part.end.into()).skip(part.first.into()).any(is_only_for_xdp);
    let has_bans = ban_rules::all(plan).any(|rule| rule.filter.policy.uid == part.policy.uid);

    let programs = &plan.filters.tables.programs;
    let checked = programs.entries.iter().filter(|checked| own_entries.contains(&checked.entry));
    let mut checks = checked.flat_map(|checked| &checked.checks);
    let has_queues =
        checks.any(|check| programs.programs[usize::from(check.program)].kind == ProgramKind::Queues);

    let is_defence = part.is_sampled() || part.spares_flows;
    is_defence || part.attach == AttachMode::Native || has_xdp_entry || has_bans || has_queues
}

fn is_only_for_xdp(entry: Entry) -> bool {
    let action = EntryAction::from_number(entry.action);
    matches!(action, Some(EntryAction::Redirect | EntryAction::Challenge))
        || entry.flags & entry_flags::CONNECTION != 0
}
