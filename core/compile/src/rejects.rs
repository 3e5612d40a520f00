//! Finds the entries of the action Reject. The classifier treats them as Drop.

use sluice_abi::{DEFAULT_ENTRY, Entry, entry_flags};
use sluice_policy::{Action, Filter};

use crate::flatten::{Flat, Matcher};

/// Returns the entries that answer their packets. `filters` is in evaluation order.
pub fn rejects(flat: &Flat, filters: &[&Filter]) -> Vec<u16> {
    let answers = |entry: &Entry, matcher: &Matcher| {
        let action = match matcher {
            Matcher::Rule(rule) => rule.action,
            _ if entry.rule == DEFAULT_ENTRY => filters[usize::from(entry.filter)].default_action,
            _ => return false,
        };
        let is_audited = entry.flags & (entry_flags::AUDIT_RULE | entry_flags::AUDIT_FILTER) != 0;
        action == Action::Reject && !is_audited
    };
    let numbered = (0..).zip(flat.entries.iter().zip(&flat.matchers));
    numbered.filter(|(_, (entry, matcher))| answers(entry, matcher)).map(|(number, _)| number).collect()
}
