//! IPv6 (RFC 8200).

use sluice_abi::kind;

use super::extensions::{self, is_extension};
use super::{Broken, reload};
use crate::frame::{Context, Frame, NETWORK_MASK};
use crate::packet::{EVASIVE, MALFORMED, Packet, UNKNOWN_PROTOCOL};

const HEADER: u32 = size_of::<Ipv6>() as u32;
const HOP_BY_HOP: u8 = 0;
/// The version is in the highest four bits of the first word.
const VERSION_SHIFT: u32 = 28;

#[derive(Clone, Copy)]
#[repr(C, packed)]
pub struct Ipv6 {
    /// Version, traffic class, flow label.
    pub version_class_flow: u32,
    pub payload_length: u16,
    pub next_header: u8,
    pub hop_limit: u8,
    pub source: [u64; 2],
    pub destination: [u64; 2],
}

#[inline(always)]
pub fn read(frame: Frame, packet: &mut Packet) -> Result<(), Broken> {
    let offset = reload(&packet.network) & NETWORK_MASK as u32;
    let header = frame.read::<Ipv6>(offset as usize).ok_or(Broken)?;
    if u32::from_be(header.version_class_flow) >> VERSION_SHIFT != 6 {
        return Err(Broken);
    }

    packet.family = kind::FAMILY_V6;
    packet.source = halves(header.source);
    packet.destination = halves(header.destination);
    packet.hop_limit = header.hop_limit as u32;

    let bytes_behind_header = packet.length - offset - HEADER;
    let payload_length = u16::from_be(header.payload_length) as u32;
    if payload_length > bytes_behind_header {
        packet.malformed = MALFORMED;
    }
    // A jumbogram (RFC 2675) and a merged packet (BIG TCP) are too long for the length field, which is then 0. The parser assumes
    // that such a packet ends with the frame. A jumbogram always begins with a hop-by-hop header.
    let may_omit_length = header.next_header == HOP_BY_HOP || frame.is_merged();
    let ends_with_frame = payload_length > bytes_behind_header || (payload_length == 0 && may_omit_length);
    packet.transport = offset + HEADER;
    packet.end = packet.transport + if ends_with_frame { bytes_behind_header } else { payload_length };

    packet.protocol = header.next_header as u32;
    if is_extension(packet.protocol) { read_extensions(frame.context(), packet) } else { Ok(()) }
}

#[inline(always)]
fn read_extensions(context: *mut Context, packet: &mut Packet) -> Result<(), Broken> {
    let chain = extensions::walk(context, packet.transport, packet.end, packet.protocol);
    packet.fragment = extensions::fragment(chain);
    packet.protocol = extensions::protocol(chain);
    packet.transport = extensions::offset(chain);
    if extensions::is_broken(chain) {
        packet.protocol = UNKNOWN_PROTOCOL;
        // No legitimate packet has this many headers (RFC 8200, 4.1), but Linux would still deliver it.
        if extensions::is_endless(chain) {
            packet.malformed = EVASIVE;
        }
        return Err(Broken);
    }
    Ok(())
}

#[inline(always)]
pub(super) fn halves([high, low]: [u64; 2]) -> [u64; 2] {
    [u64::from_be(high), u64::from_be(low)]
}
