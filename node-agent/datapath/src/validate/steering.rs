//! Checks that a plan's steering section agrees with its filters and entries.

use sluice_abi::{Entry, EntryAction, entry_flags};
use sluice_plan::Filters;
use sluice_plan::steering::Steering;

use super::table::{elements, ensure};
use crate::error::Result;

const TABLE: &str = "steering";

pub fn check(filters: &Filters) -> Result<()> {
    let Steering { redirects, shapes, queue_rules, offloads } = &filters.tables.steering;
    let entries = elements::<Entry>("entries", &filters.tables.entries)?;
    let is_enforced =
        |entry: &&Entry| entry.flags & (entry_flags::AUDIT_RULE | entry_flags::AUDIT_FILTER) == 0;
    for (action, length) in [(EntryAction::Redirect, redirects.len()), (EntryAction::Shape, shapes.len())] {
        let mut users = entries.iter().filter(is_enforced).filter(|entry| entry.action == action as u8);
        let exist = users.all(|entry| usize::from(entry.setting) < length);
        ensure(exist, TABLE, || format!("an entry with action {action:?} has no settings"))?;
    }
    let mut positions = (redirects.iter().map(|redirect| redirect.filter))
        .chain(shapes.iter().map(|shape| shape.filter))
        .chain(queue_rules.iter().map(|(filter, _)| *filter))
        .chain(offloads.iter().map(|(filter, _)| *filter));
    let exist = positions.all(|position| usize::from(position) < filters.parts.len());
    ensure(exist, TABLE, || "it refers to a missing filter".to_owned())
}
