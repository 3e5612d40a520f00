//! IPv4 (RFC 791) with options.

use sluice_abi::kind;

use super::{Broken, reload};
use crate::frame::{Frame, NETWORK_MASK};
use crate::packet::{MALFORMED, Packet, mapped};

const MORE_FRAGMENTS: u16 = 0x2000;
const FRAGMENT_OFFSET: u16 = 0x1fff;

#[derive(Clone, Copy)]
#[repr(C, packed)]
pub struct Ipv4 {
    pub version_length: u8,
    pub traffic_class: u8,
    pub total_length: u16,
    pub identification: u16,
    pub fragment: u16,
    pub time_to_live: u8,
    pub protocol: u8,
    pub checksum: u16,
    pub source: u32,
    pub destination: u32,
}

#[inline(always)]
pub fn read(frame: Frame, packet: &mut Packet) -> Result<(), Broken> {
    let offset = reload(&packet.network) & NETWORK_MASK as u32;
    let header = frame.read::<Ipv4>(offset as usize).ok_or(Broken)?;
    let header_length = (header.version_length as u32 & 0x0f) * 4;
    let bytes_in_frame = packet.length - offset;
    if header.version_length >> 4 != 4
        || header_length < size_of::<Ipv4>() as u32
        || header_length > bytes_in_frame
    {
        return Err(Broken);
    }

    packet.family = kind::FAMILY_V4;
    packet.source = mapped(u32::from_be(header.source));
    packet.destination = mapped(u32::from_be(header.destination));
    packet.hop_limit = header.time_to_live as u32;
    packet.protocol = header.protocol as u32;
    packet.fragment = fragment(u16::from_be(header.fragment));
    packet.transport = offset + header_length;

    let total = match u16::from_be(header.total_length) as u32 {
        // A merged packet (BIG TCP) may be too long for the field, which is then 0.
        0 if frame.is_merged() => bytes_in_frame,
        total => total,
    };
    packet.end = offset + if total > bytes_in_frame { bytes_in_frame } else { total };
    if total < header_length || total > bytes_in_frame {
        packet.malformed = MALFORMED;
    }
    Ok(())
}

#[inline(always)]
fn fragment(field: u16) -> u32 {
    match field & FRAGMENT_OFFSET {
        0 if field & MORE_FRAGMENTS == 0 => kind::WHOLE,
        0 => kind::FIRST,
        // The offset counts units of eight bytes. A fragment at offset 1 could overwrite the transport header.
        1 => kind::LATER_TINY,
        _ => kind::LATER,
    }
}
