//! Finds the rate limits of a plan that ban sources.

use sluice_abi::ban::BanRule;
use sluice_abi::{Config, EntryAction, Limit, entry_flags};
use sluice_plan::{FilterPart, Hash, NEVER_BANNED, NodePlan, encode};

use super::elements::{element, entries};
use crate::error::LoadError;

pub struct BanningRule<'a> {
    pub filter: &'a FilterPart,
    pub name: &'a str,
    pub is_audited: bool,
    pub limit: Limit,
    pub settings: BanRule,
}

pub fn all(plan: &NodePlan) -> impl Iterator<Item = BanningRule<'_>> {
    plan.filters.tables.bans.iter().filter_map(|&(setting, seconds)| find(plan, setting, seconds))
}

/// Returns the rule whose rate limit has the number `setting`.
///
/// A rule keeps its id, and so its bans, while its name, its mode and its prefix lengths stay the same.
fn find(plan: &NodePlan, setting: u16, seconds: u32) -> Option<BanningRule<'_>> {
    let entry = entries(plan)
        .find(|entry| (entry.action, entry.setting) == (EntryAction::RateLimit as u8, setting))?;
    let filter = plan.filters.parts.get(usize::from(entry.filter))?;
    let name = filter.rules.get(usize::from(entry.rule))?;
    let limit: Limit = element(&plan.filters.tables.limits, setting.into())?;
    let is_audited = entry.flags & (entry_flags::AUDIT_RULE | entry_flags::AUDIT_FILTER) != 0;
    let hash = Hash::of(&encode(&(&filter.policy.uid, name, is_audited, limit.mask_v4, limit.mask)));
    // Setting a bit keeps the id from being 0, which an empty ban has.
    let id = u32::from_le_bytes(*hash.0.first_chunk()?) | 1;
    Some(BanningRule { filter, name, is_audited, limit, settings: BanRule { id, seconds } })
}

/// Writes the ban settings into the constants. `config` must already have the places of the sets.
pub fn put(plan: &NodePlan, config: &mut Config) -> Result<(), LoadError> {
    let incomplete = || LoadError::Plan {
        table: "bans",
        problem: format!("a ban lacks its rate limit or the set {NEVER_BANNED}"),
    };
    for &(setting, seconds) in &plan.filters.tables.bans {
        let rule = find(plan, setting, seconds).ok_or_else(incomplete)?;
        let constant = config.bans.get_mut(usize::from(setting)).ok_or_else(incomplete)?;
        *constant = rule.settings;

        let set = plan.sets.iter().position(|name| name == NEVER_BANNED).ok_or_else(incomplete)?;
        let &place = config.set_places.get(set).ok_or_else(incomplete)?;
        config.never_banned = place.into();
    }
    Ok(())
}
