//! Chooses a filter's hook on an interface without Ethernet, where no XDP program can run.

use sluice_abi::{Entry, EntryAction, entry_flags};
use sluice_plan::{AttachMode, FilterPart, Hook, NodePlan, ProgramKind};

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

/// Whether the filter challenges or bans, which the tc program does not. Its rules still decide every packet there.
pub fn has_optional_xdp_parts(plan: &NodePlan, position: usize) -> bool {
    let part = &plan.filters.parts[position];
    let has_challenge = entries_of(plan, part).any(|entry| entry.action == EntryAction::Challenge as u8);
    has_challenge || ban_rules::all(plan).any(|rule| rule.filter.policy.uid == part.policy.uid)
}

/// Whether the filter cannot run at tc. One that takes every outward interface does without its optional parts there.
pub fn needs_xdp(plan: &NodePlan, position: usize) -> bool {
    let part = &plan.filters.parts[position];
    let is_defence = part.is_sampled() || part.spares_flows;
    let prefers_xdp = part.attach == AttachMode::Native || has_optional_xdp_parts(plan, position);
    is_defence || has_xdp_rule(plan, part) || (prefers_xdp && !part.interfaces.outward)
}

/// Whether the verdict of a rule depends on something that the tc program lacks.
pub fn has_xdp_rule(plan: &NodePlan, part: &FilterPart) -> bool {
    let own_entries = part.first..part.end;
    let programs = &plan.filters.tables.programs;
    let checked = programs.entries.iter().filter(|checked| own_entries.contains(&checked.entry));
    let mut checks = checked.flat_map(|checked| &checked.checks);
    let has_queues =
        checks.any(|check| programs.programs[usize::from(check.program)].kind == ProgramKind::Queues);
    has_queues || entries_of(plan, part).any(is_only_for_xdp)
}

fn is_only_for_xdp(entry: Entry) -> bool {
    entry.action == EntryAction::Redirect as u8 || entry.flags & entry_flags::CONNECTION != 0
}

fn entries_of(plan: &NodePlan, part: &FilterPart) -> impl Iterator<Item = Entry> {
    entries(plan).take(part.end.into()).skip(part.first.into())
}
