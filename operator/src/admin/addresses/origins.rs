//! Adds the countries and autonomous systems of addresses to the answers of the admin API.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_flood::mine::Packet;
use sluice_policy::Origin;
use sluice_proto::v1::{AddressOrigin, DropBatch};

use crate::fleet_status::address_facts::AddressFacts;

pub fn of(facts: &AddressFacts, address: IpAddr) -> Option<AddressOrigin> {
    let origin = facts.origin(address);
    if origin.is_empty() {
        return None;
    }
    let Origin { country, asn, as_name } = origin;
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
    let drop_samples = batch.drops.iter().filter_map(|drop| drop.sample.as_ref());
    let dropped = drop_samples.filter_map(|sample| Packet::parse(&sample.packet, sample.length));
    let traffic_samples = batch.traffic.iter().flat_map(|traffic| &traffic.samples);
    let received = traffic_samples.filter_map(|sample| Packet::parse(&sample.packet, sample.length));

    let packets = dropped.chain(received);
    let sources: BTreeSet<IpAddr> = packets.map(|packet| packet.source()).collect();
    sources.into_iter().filter_map(|source| of(facts, source)).collect()
}
