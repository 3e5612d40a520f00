//! Finds the entries and lists that put an address into a set.

use std::net::IpAddr;

use sluice_crds::Kind;
use sluice_index::{Object, ObjectKey};
use sluice_policy::SetDefinition;
use sluice_proto::v1::AddressListing;
use sluice_sets::Selection;

use crate::fleet_status::address_facts::AddressFacts;

pub fn contains(facts: &AddressFacts, set: &str, address: IpAddr) -> bool {
    facts.contents.get(set).is_some_and(|contents| contents.addresses.contains(address))
}

pub fn of(facts: &AddressFacts, address: IpAddr) -> Vec<AddressListing> {
    let sets = facts.definitions.iter().filter(|(name, _)| contains(facts, name, address));
    sets.flat_map(|(_, set)| entries(facts, set, address).chain(lists(facts, set, address))).collect()
}

fn entries(
    facts: &AddressFacts,
    set: &SetDefinition,
    address: IpAddr,
) -> impl Iterator<Item = AddressListing> {
    let written = match facts
        .desired
        .objects
        .get(&ObjectKey::new(Kind::XdpAddressSet, "", &set.object.name))
        .map(AsRef::as_ref)
    {
        // If the source's version was rejected, its entries are not those of the definition.
        Some(Object::Set(object)) if object.spec.entries.len() == set.entries.len() => {
            &object.spec.entries[..]
        }
        _ => &[],
    };
    let live = set.entries.iter().enumerate().filter(move |(_, entry)| {
        entry.prefix.contains(&address) && entry.expires.is_none_or(|at| at > facts.now)
    });
    live.map(move |(index, entry)| AddressListing {
        set: set.object.name.clone(),
        list: String::new(),
        prefix: entry.prefix.to_string(),
        expires: entry.expires.unwrap_or_default(),
        comment: written.get(index).and_then(|entry| entry.comment.clone()).unwrap_or_default(),
    })
}

fn lists(facts: &AddressFacts, set: &SetDefinition, address: IpAddr) -> impl Iterator<Item = AddressListing> {
    let selection = Selection::from(set);
    set.list_keys().filter_map(move |name| {
        let list = facts.lists.get(&name)?;
        let selected = list.databases.iter().find_map(|database| database.listing(address, &selection));
        let (prefix, comment) =
            selected.or_else(|| Some((list.addresses.overlap(address.into())?, String::new())))?;
        Some(AddressListing {
            set: set.object.name.clone(),
            list: name.to_string(),
            prefix: prefix.to_string(),
            expires: 0,
            comment,
        })
    })
}
