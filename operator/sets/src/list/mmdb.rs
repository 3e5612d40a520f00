//! Reads MaxMind DB files, with the record layouts of MaxMind, DB-IP, IPinfo, IPLocate and ip-location-db.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;

use maxminddb::{LookupResult, MaxMindDbError, PathElement, Reader, WithinOptions};
use serde::Deserialize;
use sluice_policy::{Origin, parse_asn};

use super::origin;
use crate::address_list::AddressList;
use crate::database::Builder;
use crate::error::{ListError, quote};

const MARKER: &[u8] = b"\xab\xcd\xefMaxMind.com";
/// The specification's limit for the metadata, which begins with the marker and ends the file.
const MAX_METADATA_BYTES: usize = 128 << 10;
/// A tree has one network for each node, and IPv4 appears four times. A tree with shared branches can have 2^128 networks.
const MAX_NETWORKS_PER_NODE: u64 = 16;

/// The first path with a value counts. An anycast network has only the country in which it is registered.
const COUNTRY: [&[&str]; 5] =
    [&["country", "iso_code"], &["country_code"], &["registered_country", "iso_code"], &["country"], &[]];
const ASN: [&[&str]; 4] =
    [&["autonomous_system_number"], &["traits", "autonomous_system_number"], &["asn"], &["as_number"]];
const AS_NAME: [&[&str]; 6] = [
    &["autonomous_system_organization"],
    &["traits", "autonomous_system_organization"],
    &["as_name"],
    &["as_organization"],
    &["org"],
    &["name"],
];

type Network<'a, 'b> = LookupResult<'a, &'b [u8]>;

#[derive(Deserialize)]
#[serde(untagged)]
enum NumberOrText {
    Number(u32),
    Text(String),
}

pub fn is_database(bytes: &[u8]) -> bool {
    bytes[bytes.len().saturating_sub(MAX_METADATA_BYTES)..]
        .windows(MARKER.len())
        .any(|window| window == MARKER)
}

/// Whether the text begins like a search tree, whose first records are small numbers.
pub fn may_be_cut_short(text: &[u8]) -> bool {
    const INSPECTED_BYTES: usize = 64;
    const MAX_CONTROL_BYTES_IN_TEXT: usize = 2;
    let control_bytes = text.iter().take(INSPECTED_BYTES).filter(|byte| **byte < b'\t').count();
    control_bytes > MAX_CONTROL_BYTES_IN_TEXT
}

pub fn read(bytes: &[u8]) -> Result<AddressList, ListError> {
    let reader = Reader::from_source(bytes).map_err(damaged)?;
    let mut networks_left = MAX_NETWORKS_PER_NODE * (u64::from(reader.metadata().node_count) + 1);
    // The iterator must skip nothing by itself, or a crafted tree could keep it busy without returning.
    let everything = WithinOptions::default().include_aliased_networks().include_networks_without_data();
    let mut database = Builder::disjoint();
    // By record offset, the index of the origin. `None` if the record has no origin.
    let mut origins = HashMap::new();
    for network in reader.networks(everything).map_err(damaged)? {
        if networks_left == 0 {
            return Err(ListError::Damaged("its search tree repeats itself".to_owned()));
        }
        networks_left -= 1;
        let network = network.map_err(damaged)?;
        let Some(offset) = network.offset() else { continue };
        let net = network.network().map_err(damaged)?;
        let Ok(net) = ipnet::IpNet::new(net.ip(), net.prefix()) else { continue };
        if is_alias(net) {
            continue;
        }
        let origin = match origins.entry(offset) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                let origin = origin_of(&network).map_err(damaged)?;
                let index = if origin.is_empty() { None } else { Some(database.intern(origin)?) };
                *new.insert(index)
            }
        };
        if let Some(origin) = origin {
            database.add((net.network(), net.broadcast()), origin)?;
        }
    }
    let database = database.finish();
    if database.is_empty() {
        return Err(ListError::WrongDatabase("country codes or AS numbers", "countries or spec.asns"));
    }
    Ok(database.into())
}

/// Whether the network lies where databases repeat IPv4: among the mapped, the Teredo or the 6to4 addresses.
fn is_alias(net: ipnet::IpNet) -> bool {
    let IpAddr::V6(address) = net.addr() else { return false };
    matches!(
        (address.segments(), net.prefix_len()),
        ([0, 0, 0, 0, 0, 0xffff, ..], 96..) | ([0x2001, 0, ..], 32..) | ([0x2002, ..], 16..)
    )
}

fn origin_of(network: &Network) -> Result<Origin, MaxMindDbError> {
    let asn = first_value(network, &ASN, |value: NumberOrText| match value {
        NumberOrText::Number(number) => Some(number),
        NumberOrText::Text(text) => parse_asn(&text),
    });
    // Databases write 0 for a network without an AS.
    let asn = asn?.filter(|asn| *asn != 0);
    Ok(Origin {
        country: first_value(network, &COUNTRY, origin::country)?,
        as_name: if asn.is_some() { first_value(network, &AS_NAME, origin::name)? } else { None },
        asn,
    })
}

/// Returns the first value that `parse` accepts. A value of another type belongs to another layout.
fn first_value<'a, V: Deserialize<'a>, T>(
    network: &Network<'a, '_>,
    paths: &[&[&str]],
    parse: impl Fn(V) -> Option<T>,
) -> Result<Option<T>, MaxMindDbError> {
    for path in paths {
        let path: Vec<PathElement> = path.iter().copied().map(PathElement::Key).collect();
        match network.decode_path::<V>(&path).map(|value| value.and_then(&parse)) {
            Ok(None) | Err(MaxMindDbError::Decoding { .. }) => {}
            outcome => return outcome,
        }
    }
    Ok(None)
}

fn damaged(error: MaxMindDbError) -> ListError {
    ListError::Damaged(quote(&error.to_string()))
}
