//! Finds the entries and lists that put an address into a set.

use std::net::IpAddr;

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

fn entries<'a>(
    facts: &'a AddressFacts,
    set: &'a SetDefinition,
    address: IpAddr,
) -> impl Iterator<Item = AddressListing> {
    let containing = facts.live_entries(set).filter(move |(entry, _)| entry.prefix.contains(&address));
    containing.map(|(entry, comment)| AddressListing {
        set: set.object.name.clone(),
        list: String::new(),
        prefix: entry.prefix.to_string(),
        expires: entry.expires.unwrap_or_default(),
        comment: comment.unwrap_or_default().to_owned(),
    })
}

fn lists(facts: &AddressFacts, set: &SetDefinition, address: IpAddr) -> impl Iterator<Item = AddressListing> {
    let selection = Selection::from(set);
    set.list_keys().filter_map(move |name| {
        let list = facts.lists.get(&name)?;
        let expires = list.timetable.expiry_of(address);
        if expires.is_some_and(|expiry| expiry <= facts.now) {
            return None;
        }
        let selected = list.databases.iter().find_map(|database| database.listing(address, &selection));
        let (prefix, comment) = match selected {
            Some(listing) => listing,
            None => (list.addresses.overlap(address.into())?, String::new()),
        };
        Some(AddressListing {
            set: set.object.name.clone(),
            list: name.to_string(),
            prefix: prefix.to_string(),
            expires: expires.unwrap_or_default(),
            comment,
        })
    })
}
