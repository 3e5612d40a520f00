//! Adds the countries and autonomous systems of addresses to the answers of the admin API.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_flood::mine::Packet;
use sluice_policy::Origin;
use sluice_proto::v1::{AddressOrigin, DropBatch};

use crate::fleet_status::address_facts::AddressFacts;

pub fn of(facts: &AddressFacts, address: IpAddr) -> Option<AddressOrigin> {
    let Origin { country, asn, as_name } = Some(facts.origin(address)).filter(|origin| !origin.is_empty())?;
    Some(AddressOrigin {
        address: address.to_string(),
        country: country.unwrap_or_default(),
        asn: asn.unwrap_or_default(),
        as_name: as_name.unwrap_or_default(),
    })
}

/// Looks up the source of each sample in the batch.
pub fn of_sources(facts: &AddressFacts, batch: &DropBatch) -> Vec<AddressOrigin> {
    if facts.databases.is_empty() {
        return Vec::new();
    }
    let dropped = batch
        .drops
        .iter()
        .filter_map(|drop| drop.sample.as_ref())
        .map(|sample| (&sample.packet, sample.length));
    let received = batch
        .traffic
        .iter()
        .flat_map(|traffic| &traffic.samples)
        .map(|sample| (&sample.packet, sample.length));
    let packets = dropped.chain(received).filter_map(|(frame, length)| Packet::parse(frame, length));
    let sources: BTreeSet<IpAddr> = packets.map(|packet| packet.source()).collect();
    sources.into_iter().filter_map(|source| of(facts, source)).collect()
}
