//! Translates an entry's action and flags. `ebpf/src/classify/non_terminal.rs` is the pipeline's counterpart.

use sluice_abi::flow_request::{ADMITS_RETRIES, OR_FORWARDED};
use sluice_abi::shape::{Shape, Transport};
use sluice_abi::{Config, Counted, Entry, EntryAction, Limit, LimitKey, entry_flags};
use sluice_plan::FilterTables;

use super::rule::{Action, Charge, Exemption, Rule};
use crate::load::elements::element;

/// Returns the rule of the entry with this number, still without tests.
pub fn rule(tables: &FilterTables, config: &Config, number: usize, slot: u32, shape: Shape) -> Rule {
    let spares_flows = (number as u64) < config.sparing_entries;
    let deferred = Rule { slot, ..Rule::always(number as u16, Action::Defer) };
    let Some(entry) = element::<Entry>(&tables.entries, number) else { return deferred };
    let Some((exemption, action)) = translate(tables, &entry, spares_flows, shape) else { return deferred };
    let would_drop = is_audited(&entry)
        && matches!(action_of(&entry, shape), Some(EntryAction::Drop | EntryAction::RateLimit));
    Rule { connection: connection(&entry), exemption, action, would_drop, ..deferred }
}

fn is_audited(entry: &Entry) -> bool {
    entry.flags & (entry_flags::AUDIT_RULE | entry_flags::AUDIT_FILTER) != 0
}

fn action_of(entry: &Entry, shape: Shape) -> Option<EntryAction> {
    if shape.is_later() && entry.flags & entry_flags::DROP_LATER != 0 {
        return Some(EntryAction::Drop);
    }
    EntryAction::from_number(entry.action)
}

/// Returns the `flow_request` flags of the match `connection`, if the entry has it.
fn connection(entry: &Entry) -> Option<u32> {
    if entry.flags & entry_flags::CONNECTION == 0 {
        return None;
    }
    let retries = if entry.flags & entry_flags::UNKNOWN != 0 { ADMITS_RETRIES } else { 0 };
    Some(OR_FORWARDED | retries)
}

/// Returns the entry's exemption and action, or `None` if only the pipeline can apply the entry.
fn translate(
    tables: &FilterTables,
    entry: &Entry,
    spares_flows: bool,
    shape: Shape,
) -> Option<(Option<Exemption>, Action)> {
    let has = |flags: u8| entry.flags & flags != 0;
    if has(entry_flags::CONNECTION) && !shape.is_ordinary() {
        return None;
    }
    let action = action_of(entry, shape)?;
    let exemption = match action {
        EntryAction::RateLimit => Some(Exemption::WithinRate(charge(tables, entry.setting, shape)?)),
        // Only the pipeline reads the flow that an ICMP error quotes.
        EntryAction::Drop if spares_flows && shape.transport == Transport::Icmp => return None,
        // The match `connection` has already left out the wanted flows.
        EntryAction::Drop if spares_flows && !has(entry_flags::CONNECTION) => {
            Some(Exemption::WantedFlow(if has(entry_flags::NEEDS_FLOW) { OR_FORWARDED } else { 0 }))
        }
        _ => None,
    };
    // Such a rule may defer after the retry test, which must not see a packet twice.
    if has(entry_flags::UNKNOWN)
        && matches!(exemption, Some(Exemption::WithinRate(Charge { bans: true, .. })))
    {
        return None;
    }
    if is_audited(entry) {
        let continues = matches!(
            action,
            EntryAction::Count | EntryAction::Mark | EntryAction::Shape | EntryAction::Challenge
        );
        let action = if continues || has(entry_flags::AUDIT_RULE) {
            Action::Count(Counted::Audited)
        } else {
            Action::Skip(Counted::Audited, entry.next_filter)
        };
        return Some((exemption, action));
    }
    let action = match action {
        EntryAction::Pass => Action::Pass,
        EntryAction::Drop | EntryAction::RateLimit => Action::Drop,
        EntryAction::Next => Action::Skip(Counted::Next, entry.next_filter),
        EntryAction::Count => Action::Count(Counted::Continue),
        EntryAction::Challenge if shape.transport == Transport::Tcp => Action::Challenge,
        EntryAction::Mark | EntryAction::Redirect | EntryAction::Shape | EntryAction::Challenge => {
            return None;
        }
    };
    Some((exemption, action))
}

/// Returns the rate limit with this number, or `None` unless its key is the source or the destination address.
fn charge(tables: &FilterTables, setting: u16, shape: Shape) -> Option<Charge> {
    let limit: Limit = element(&tables.limits, setting.into())?;
    let bans = tables.bans.iter().any(|(limit, _)| *limit == setting);
    let key = if limit.key == LimitKey::Source as u32 {
        shape.source()
    } else if limit.key == LimitKey::Destination as u32 {
        shape.destination()
    } else {
        return None;
    };
    Some(Charge { setting, key, bans })
}
