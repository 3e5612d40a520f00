//! Converts the addresses and allocation rules of IPAddressPools.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::Input;
use crate::addresses::Addresses;
use crate::field::Field;
use crate::object::Object;
use crate::report::Result;
use crate::selector::Selector;

const MAX_ENTRIES: usize = 256;
const MAX_SELECTORS: usize = 16;

pub struct Pool<'a> {
    pub object: &'a Object,
    pub addresses: Vec<Addresses>,
    pub spec: Value,
    /// MetalLB's priority.
    priority: Option<u32>,
}

/// Returns the pools sorted by name. Their addresses do not overlap.
pub fn read_all(input: &Input) -> Result<Vec<Pool<'_>>> {
    let mut pools = input.of_kind("IPAddressPool").map(read).collect::<Result<Vec<_>>>()?;
    check_overlaps(&pools)?;
    // MetalLB tries the lowest number first and pools without a priority last. Sluice tries the highest first.
    let priorities: BTreeSet<u32> = pools.iter().filter_map(|pool| pool.priority).collect();
    let sluice_priorities: BTreeMap<u32, usize> = priorities.into_iter().rev().zip(1..).collect();
    for pool in &mut pools {
        pool.spec["priority"] = json!(pool.priority.and_then(|priority| sluice_priorities.get(&priority)));
    }
    Ok(pools)
}

fn read(object: &Object) -> Result<Pool<'_>> {
    let spec = object.spec()?;
    let entries = spec.get("addresses")?;
    let allocation = spec.get("serviceAllocation")?;
    let addresses = object.at_most(MAX_ENTRIES, &entries.path, entries.list(Addresses::read)?);
    if addresses.is_empty() {
        return Err(entries.wrong("at least one prefix or range, as [192.0.2.0/28]"));
    }

    let namespaces = allocation.get("namespaces")?;
    let names = BTreeSet::from_iter(namespaces.list(Field::name)?);
    let mut serves_all_services = names.is_empty();
    let mut converted = json!({
        "addresses": Vec::from_iter(addresses.iter().map(|entry| &entry.text)),
        "autoAssign": spec.get("autoAssign")?.flag()?,
        "avoidBuggyIPs": spec.get("avoidBuggyIPs")?.flag()?,
        "namespaces": object.at_most(MAX_ENTRIES, &namespaces.path, names),
    });

    for key in ["namespaceSelectors", "serviceSelectors"] {
        let field = allocation.get(key)?;
        let selectors = field.list(Selector::read)?;
        if !selectors.is_empty() {
            serves_all_services = false;
        }
        converted[key] =
            json!(object.at_most(MAX_SELECTORS, &field.path, selectors.iter().map(Selector::to_json)));
    }

    let priority = allocation.get("priority")?;
    if serves_all_services {
        priority.note_if_enabled(
            "Sluice tries pools with namespaces or selectors before this one, whatever their priority",
            "restrict this pool too if it must come first",
        );
    }
    Ok(Pool { object, addresses, spec: converted, priority: priority.number(0..=u32::MAX)? })
}

fn check_overlaps(pools: &[Pool]) -> Result<()> {
    let mut entries: Vec<_> =
        pools.iter().flat_map(|pool| pool.addresses.iter().map(|entry| (entry, pool.object))).collect();
    entries.sort_by_key(|(entry, _)| entry.first);
    for &[(lower, lower_pool), (upper, upper_pool)] in entries.array_windows() {
        if upper.first <= lower.last {
            let message = format!(
                "{} overlaps {} of {}: list each address once",
                upper.text,
                lower.text,
                lower_pool.id()
            );
            return Err(upper_pool.error("spec.addresses", &message));
        }
    }
    Ok(())
}
