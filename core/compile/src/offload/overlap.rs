//! Selects the pass filters that protect packets which a drop filter could match.

use std::ops::BitAnd;

use ipnet::IpNet;
use sluice_plan::flower::{FlowerFilter, Fragment, Masked, Tag};

/// The EtherType that replaces the length in long IEEE 802.3 frames.
const LONG_802_3: u16 = 0x8870;

/// Returns the filters of [`failsafe`](crate::offload::failsafe()) that have to run in front of these drop filters.
pub fn needed(mut passes: Vec<FlowerFilter>, drops: &[FlowerFilter]) -> Vec<FlowerFilter> {
    passes.retain(|pass| drops.iter().any(|drop| overlaps(pass, drop)));
    passes
}

fn overlaps(pass: &FlowerFilter, drop: &FlowerFilter) -> bool {
    link_overlaps(pass, drop)
        && field_overlaps(pass.source_mac, drop.source_mac, macs_overlap)
        && field_overlaps(pass.destination_mac, drop.destination_mac, macs_overlap)
        && field_overlaps(pass.source, drop.source, prefixes_overlap)
        && field_overlaps(pass.destination, drop.destination, prefixes_overlap)
        && field_overlaps(pass.protocol, drop.protocol, |a, b| a == b)
        && field_overlaps(pass.ttl, drop.ttl, masks_overlap)
        && field_overlaps(fragment(pass), fragment(drop), |a, b| a == b)
        && field_overlaps(pass.source_port, drop.source_port, masks_overlap)
        && field_overlaps(pass.destination_port, drop.destination_port, masks_overlap)
}

/// Whether two filters overlap in a field. They always do unless both restrict it.
fn field_overlaps<T>(a: Option<T>, b: Option<T>, overlap: impl Fn(T, T) -> bool) -> bool {
    a.zip(b).is_none_or(|(a, b)| overlap(a, b))
}

/// Whether two filters overlap in their VLAN tags and EtherTypes.
fn link_overlaps(pass: &FlowerFilter, drop: &FlowerFilter) -> bool {
    let is_same_tagging = (pass.tag == Tag::Absent) == (drop.tag == Tag::Absent);
    match (pass.ether_type, drop.ether_type) {
        // A drop filter with neither an EtherType nor a tag also matches tagged frames.
        (_, None) => is_same_tagging || drop.tag == Tag::Absent,
        // A pass filter without an EtherType protects only IEEE 802.3 frames.
        (None, Some(dropped)) => is_same_tagging && dropped == LONG_802_3,
        (Some(passed), Some(dropped)) => is_same_tagging && passed == dropped,
    }
}

/// A filter with transport fields counts as matching whole packets. A NIC that also reads those fields in a first
/// fragment does so for the pass filters too.
fn fragment(filter: &FlowerFilter) -> Option<Fragment> {
    let has_transport = filter.source_port.is_some()
        || filter.destination_port.is_some()
        || filter.tcp_flags.is_some()
        || filter.icmp_type.is_some();
    match filter.fragment {
        Some(Fragment::Any) => None,
        None if has_transport => Some(Fragment::Whole),
        fragment => fragment,
    }
}

fn masks_overlap<T: Copy + PartialEq + BitAnd<Output = T>>(a: Masked<T>, b: Masked<T>) -> bool {
    a.value & b.mask == b.value & a.mask
}

fn macs_overlap(a: Masked<[u8; 6]>, b: Masked<[u8; 6]>) -> bool {
    (0..6).all(|octet| a.value[octet] & b.mask[octet] == b.value[octet] & a.mask[octet])
}

fn prefixes_overlap(a: IpNet, b: IpNet) -> bool {
    a.contains(&b) || b.contains(&a)
}
