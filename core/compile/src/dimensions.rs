//! Runs the table builder of each dimension.

use crate::encode::Tables;
use crate::flatten::Flat;
use crate::{addresses, direct, extended, icmp, macs, payload, ports, sets};

/// Builds the bitmap tables of all dimensions, with one bit per entry.
pub fn look_ups(flat: &Flat) -> Tables {
    let mut tables = Tables::new();
    direct::kinds(flat, &mut tables);
    direct::protocols(flat, &mut tables);
    addresses::sources(flat, &mut tables);
    addresses::destinations(flat, &mut tables);
    ports::source_ports(flat, &mut tables);
    ports::destination_ports(flat, &mut tables);
    direct::tcp_flags(flat, &mut tables);
    icmp::icmp(flat, &mut tables);
    extended::hop_limits(flat, &mut tables);
    extended::traffic_classes(flat, &mut tables);
    extended::lengths(flat, &mut tables);
    macs::macs(flat, &mut tables);
    extended::vlans(flat, &mut tables);
    extended::ether_types(flat, &mut tables);
    extended::ip_options(flat, &mut tables);
    extended::extension_headers(flat, &mut tables);
    payload::payloads(flat, &mut tables);
    sets::sources(flat, &mut tables);
    sets::destinations(flat, &mut tables);
    direct::established(flat, &mut tables);
    tables
}
