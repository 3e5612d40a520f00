//! Finds the entries and lists that put an address into a set.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_policy::SetDefinition;
use sluice_proto::v1::AddressListing;
use sluice_sets::Selection;

use crate::fleet_status::address_facts::AddressFacts;

pub fn contains(facts: &AddressFacts, set: &str, address: IpAddr) -> bool {
    facts.contents.get(set).is_some_and(|contents| contents.addresses.contains(address))
}

/// By address, in the order of the sets.
pub type Listings = BTreeMap<IpAddr, Vec<AddressListing>>;

/// Reads the entries of each set once, however many addresses there are.
pub fn of(facts: &AddressFacts, addresses: impl IntoIterator<Item = IpAddr>) -> Listings {
    let mut listings = Listings::from_iter(addresses.into_iter().map(|address| (address, Vec::new())));
    for (name, set) in &facts.definitions {
        let members = listings.iter_mut().filter(|(address, _)| contains(facts, name, **address));
        let mut members =
            Vec::from_iter(members.map(|(address, of_address)| (position(*address), *address, of_address)));
        if members.is_empty() {
            continue;
        }
        for (entry, comment) in facts.live_entries(set) {
            let start = position(entry.prefix.network());
            let first = members.partition_point(|(position, ..)| *position < start);
            let in_prefix =
                members[first..].iter_mut().take_while(|(_, address, _)| entry.prefix.contains(address));
            for (.., of_address) in in_prefix {
                of_address.push(AddressListing {
                    set: set.object.name.clone(),
                    list: String::new(),
                    prefix: entry.prefix.to_string(),
                    expires: entry.expires.unwrap_or_default(),
                    comment: comment.unwrap_or_default().to_owned(),
                });
            }
        }
        for (_, address, of_address) in members {
            of_address.extend(lists(facts, set, address));
        }
    }
    listings
}

/// Returns a key with the order of the addresses, which compares faster than they do.
fn position(address: IpAddr) -> (u8, u128) {
    match address {
        IpAddr::V4(address) => (4, address.to_bits().into()),
        IpAddr::V6(address) => (6, address.to_bits()),
    }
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
