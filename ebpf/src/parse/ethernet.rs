//! Parses Ethernet with up to two VLAN tags. A third tag is treated as an ordinary EtherType.

use super::Broken;
use crate::frame::Frame;
use crate::packet::{EVASIVE, Packet};

/// Offset of the first EtherType, behind the two MAC addresses.
const TYPE_OFFSET: usize = 12;
const MAX_TAGS: usize = 2;
const VLAN_ID: u16 = 0x0fff;

#[derive(Clone, Copy)]
#[repr(C, packed)]
struct Tag {
    control: u16,
    ether_type: u16,
}

#[inline(always)]
pub fn read(frame: Frame, packet: &mut Packet) -> Result<(), Broken> {
    let mut ether_type = u16::from_be(frame.read(TYPE_OFFSET).ok_or(Broken)?);
    let mut offset = TYPE_OFFSET + size_of::<u16>();

    // A tag in the metadata counts towards the limit.
    let metadata_tag = frame.outer_tag();
    let max_frame_tags = if metadata_tag.is_some() { MAX_TAGS - 1 } else { MAX_TAGS };
    // The product of the VLAN ids, which is zero if any tag is a priority tag.
    let mut id_product = metadata_tag.map_or(1, id);
    for number in 0..MAX_TAGS {
        if number == max_frame_tags || !is_tag(ether_type) {
            break;
        }
        let Tag { control, ether_type: inner } = frame.read(offset).ok_or(Broken)?;
        id_product *= id(u16::from_be(control));
        ether_type = u16::from_be(inner);
        offset += size_of::<Tag>();
    }

    packet.ether_type = ether_type as u32;
    packet.network = offset as u32;
    // Linux strips any number of priority tags and continues parsing.
    if is_tag(ether_type) && id_product == 0 {
        packet.malformed = EVASIVE;
    }
    Ok(())
}

#[inline(always)]
fn id(control: u16) -> u32 {
    (control & VLAN_ID) as u32
}

/// Matches 802.1Q, 802.1ad and the legacy QinQ tag.
#[inline(always)]
pub fn is_tag(ether_type: u16) -> bool {
    matches!(ether_type, 0x8100 | 0x88a8 | 0x9100)
}
