//! Makes room for Sluice's own filters and address sets, which do not count towards the limits of users.

use std::borrow::Cow;
use std::collections::BTreeSet;

use ipnet::IpNet;
use sluice_abi::MAX_SETS;
use sluice_address_set::AddressSet;
use sluice_plan::{Fleet, MITIGATION_KIND, NEVER_BANNED, NODE_SUBNETS};
use sluice_policy::{BLOCK_LIST, CLUSTER, Filter};

/// The size of the largest set that is inlined. Each edit of such a set replaces the node's program.
const MAX_INLINED_PREFIXES: usize = 16_384;

pub fn is_own_filter(Filter { object, .. }: &Filter) -> bool {
    [MITIGATION_KIND, "XdpProtection"].contains(&object.kind.as_str()) || object.name == BLOCK_LIST
}

pub fn is_own_set(name: &str) -> bool {
    [CLUSTER, NEVER_BANNED, NODE_SUBNETS, BLOCK_LIST].contains(&name)
}

/// Copies the smallest of the users' sets into their rules, until Sluice's own sets fit beside the others.
///
/// The plan format has one bit for each of [`MAX_SETS`] sets, and users may take them all. `contents` returns `None` for a set that
/// must not be inlined.
pub fn inline_sets<'a, 's>(
    fleet: &Fleet,
    filters: &[&'a Filter],
    contents: impl Fn(&str) -> Option<&'s AddressSet>,
) -> Vec<Cow<'a, Filter>> {
    let mut used: BTreeSet<&str> =
        filters.iter().flat_map(|filter| filter.sets()).map(String::as_str).collect();
    let may_apply_at_failsafe = true;
    used.extend(crate::failsafe::sets(&fleet.node_failsafe(), may_apply_at_failsafe));
    let (own_sets, mut user_sets): (BTreeSet<_>, BTreeSet<_>) =
        used.into_iter().partition(|name| is_own_set(name));
    let surplus = (own_sets.len() + user_sets.len()).saturating_sub(MAX_SETS);
    let mut inlined = Vec::from_iter(filters.iter().copied().map(Cow::Borrowed));
    // If the users' sets alone exceed the limit, they stay, so that the compiler rejects the plan.
    if surplus == 0 || user_sets.len() > MAX_SETS {
        return inlined;
    }
    // Standby defences look their sets up by name, so those sets cannot be inlined.
    for name in filters.iter().flat_map(|filter| &filter.standby).flat_map(|standby| &standby.exempt_sets) {
        user_sets.remove(name.as_str());
    }
    let mut sets = Vec::from_iter(user_sets.into_iter().filter_map(|name| Some((name, contents(name)?))));
    sets.sort_by_key(|(_, set)| set.len());
    for (name, set) in sets.into_iter().take(surplus).filter(|(_, set)| set.len() <= MAX_INLINED_PREFIXES) {
        for filter in &mut inlined {
            if filter.sets().any(|used| used == name) {
                inline(filter.to_mut(), name, set);
            }
        }
    }
    inlined
}

fn inline(filter: &mut Filter, name: &str, set: &AddressSet) {
    let sides =
        filter.rules.iter_mut().flat_map(|rule| [&mut rule.matches.sources, &mut rule.matches.destinations]);
    for side in sides.flatten().filter(|side| side.sets.iter().any(|used| used == name)) {
        side.sets.retain(|used| used != name);
        set.iter().for_each(|prefix| side.push(prefix));
        // An empty set matches no address, but a side without prefixes would match all.
        if side.is_open() {
            side.push(IpNet::default());
            side.push_exception(IpNet::default());
        }
    }
}
