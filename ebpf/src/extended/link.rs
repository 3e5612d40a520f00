//! Ethernet addresses, VLAN ids and the EtherType.

use sluice_abi::{ABSENT, Bound32, dimension::*};

use super::Details;
use crate::classify::{search32, search64, special};
use crate::constants::used;
use crate::frame::Frame;
use crate::maps::{
    DESTINATION_MAC as DESTINATION_BOUNDS, ETHER_TYPE as ETHER_TYPE_BOUNDS, INNER_VLAN as INNER_BOUNDS,
    OUTER_VLAN as OUTER_BOUNDS, SOURCE_MAC as SOURCE_BOUNDS,
};
use crate::packet::{FIELD_ABSENT, Packet, SPECIAL, ether_type};
use crate::parse::is_tag;
use crate::table::Table;

/// Offset of the first EtherType, after the two MAC addresses.
const TYPE_OFFSET: usize = 12;
const FIRST_TAG: usize = TYPE_OFFSET + size_of::<u16>();
/// Offsets of the MAC addresses.
const SOURCE: usize = 6;
const DESTINATION: usize = 0;
const VLAN_ID: u32 = 0x0fff;

/// A VLAN tag's control field and the EtherType that follows it.
#[derive(Clone, Copy)]
#[repr(C, packed)]
struct Tag {
    control: u16,
    ether_type: u16,
}

#[inline(always)]
pub fn fill(row: &Details, frame: Frame, packet: &Packet) {
    if used::<SOURCE_MAC>() {
        row.and(match mac_address(frame, SOURCE) {
            Some(address) => search64::<SOURCE_MAC, _>(&SOURCE_BOUNDS, address),
            None => special::<SOURCE_MAC>(packet, ABSENT),
        });
    }
    if used::<DESTINATION_MAC>() {
        row.and(match mac_address(frame, DESTINATION) {
            Some(address) => search64::<DESTINATION_MAC, _>(&DESTINATION_BOUNDS, address),
            None => special::<DESTINATION_MAC>(packet, ABSENT),
        });
    }
    if used::<OUTER_VLAN>() || used::<INNER_VLAN>() {
        let VlanIds { outer, inner } = vlans(frame);
        if used::<OUTER_VLAN>() {
            row.and(row_of_field::<OUTER_VLAN, _>(packet, &OUTER_BOUNDS, outer));
        }
        if used::<INNER_VLAN>() {
            row.and(row_of_field::<INNER_VLAN, _>(packet, &INNER_BOUNDS, inner));
        }
    }
    if used::<ETHER_TYPE>() {
        let number = if packet.ether_type < ether_type::FIRST { FIELD_ABSENT } else { packet.ether_type };
        row.and(row_of_field::<ETHER_TYPE, _>(packet, &ETHER_TYPE_BOUNDS, number));
    }
}

#[inline(always)]
fn row_of_field<const DIMENSION: usize, const TABLE: usize>(
    packet: &Packet,
    table: &Table<Bound32, TABLE>,
    field: u32,
) -> u32 {
    if field & SPECIAL != 0 {
        special::<DIMENSION>(packet, ABSENT)
    } else {
        search32::<DIMENSION, _>(table, field)
    }
}

/// Reads a MAC address as a number. In a complete Ethernet header, eight bytes can be read at either address.
#[inline(always)]
fn mac_address(frame: Frame, offset: usize) -> Option<u64> {
    frame.read::<u64>(offset).map(|bytes| u64::from_be(bytes) >> 16)
}

/// A missing tag has the id `NO_VLAN`, and a truncated one `FIELD_ABSENT`.
struct VlanIds {
    outer: u32,
    inner: u32,
}

impl VlanIds {
    const UNTAGGED: VlanIds = VlanIds { outer: NO_VLAN, inner: NO_VLAN };
    const TRUNCATED: VlanIds = VlanIds { outer: FIELD_ABSENT, inner: FIELD_ABSENT };
}

#[inline(always)]
fn vlans(frame: Frame) -> VlanIds {
    let Some(first_type) = frame.read::<u16>(TYPE_OFFSET) else { return VlanIds::TRUNCATED };
    // If the outer tag is in the metadata, the frame's first tag is the inner one.
    if let Some(control) = frame.outer_tag() {
        let inner = if is_tag(u16::from_be(first_type)) { inner_id(frame, FIRST_TAG) } else { NO_VLAN };
        return VlanIds { outer: control as u32 & VLAN_ID, inner };
    }
    if !is_tag(u16::from_be(first_type)) {
        return VlanIds::UNTAGGED;
    }

    let Some(outer) = frame.read::<Tag>(FIRST_TAG) else { return VlanIds::TRUNCATED };
    let inner = if !is_tag(u16::from_be(outer.ether_type)) {
        NO_VLAN
    } else {
        inner_id(frame, FIRST_TAG + size_of::<Tag>())
    };
    VlanIds { outer: id(outer), inner }
}

#[inline(always)]
fn inner_id(frame: Frame, offset: usize) -> u32 {
    frame.read::<Tag>(offset).map_or(FIELD_ABSENT, id)
}

#[inline(always)]
fn id(tag: Tag) -> u32 {
    u16::from_be(tag.control) as u32 & VLAN_ID
}
