//! Assigns tc priorities. All filters of one priority have the same protocol, and lower numbers run first.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use sluice_plan::flower::Verdict;

use super::cookie::Cookie;
use super::installed::Installed;
use crate::Placement;

const PASS: Range<u16> = 20_000..20_100;
const DROP: Range<u16> = 20_100..20_400;

/// The properties that the filters of one priority share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    verdict: Verdict,
    is_in_hardware: bool,
    protocol: u16,
}

pub(super) struct Priorities {
    /// The priorities of Sluice's filters.
    by_group: BTreeMap<Group, u16>,
    /// The priorities of every owner's filters.
    used: BTreeSet<u16>,
}

fn group(cookie: Cookie, protocol: u16) -> Group {
    Group { verdict: cookie.verdict(), is_in_hardware: cookie.placement() == Placement::Hardware, protocol }
}

impl Priorities {
    pub(super) fn new(installed: &[Installed]) -> Priorities {
        let mut priorities = Priorities { by_group: BTreeMap::new(), used: BTreeSet::new() };
        for filter in installed {
            priorities.used.insert(filter.priority);
            if let Some(cookie) = filter.cookie {
                priorities.by_group.insert(group(cookie, filter.protocol), filter.priority);
            }
        }
        priorities
    }

    /// Returns the priority of similar filters of Sluice, or else one that no owner uses.
    pub(super) fn assign(&mut self, cookie: Cookie, protocol: u16) -> Option<u16> {
        let group = group(cookie, protocol);
        if let Some(priority) = self.by_group.get(&group) {
            return Some(*priority);
        }
        let mut range = if cookie.verdict() == Verdict::Pass { PASS } else { DROP };
        let priority = range.find(|priority| !self.used.contains(priority))?;
        self.used.insert(priority);
        self.by_group.insert(group, priority);
        Some(priority)
    }
}
