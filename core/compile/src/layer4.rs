//! The special rows of layer-4 dimensions, for packets without the field and for later fragments.

use sluice_policy::{LaterFragments, Rule};

use crate::bitmaps::EntrySet;
use crate::flatten::Flat;

/// The entries of one layer-4 dimension, grouped by their treatment of packets that lack the field.
pub struct Layer4<'a> {
    /// The entries that restrict the field.
    pub users: Vec<(usize, &'a Rule)>,
    /// The entries that do not restrict the field, and so match protocols without it.
    pub absent: EntrySet,
    /// The entries that accept a later fragment: `absent`, plus the rules whose `laterFragments` is `MatchL3`
    /// or `Drop`.
    pub later: EntrySet,
}

impl<'a> Layer4<'a> {
    /// Returns `None` if no entry restricts the field.
    pub fn new(flat: &Flat<'a>, uses: impl Fn(&Rule) -> bool) -> Option<Layer4<'a>> {
        let users: Vec<_> = flat.rules().filter(|(_, rule)| uses(rule)).collect();
        if users.is_empty() {
            return None;
        }
        let mut absent = EntrySet::all(flat.entries.len());
        users.iter().for_each(|(entry, _)| absent.remove(*entry));
        let mut later = absent;
        for (entry, rule) in &users {
            match rule.later_fragments {
                LaterFragments::MatchL3 | LaterFragments::Drop => later.insert(*entry),
                LaterFragments::NoMatch => {}
            }
        }
        Some(Layer4 { users, absent, later })
    }
}
