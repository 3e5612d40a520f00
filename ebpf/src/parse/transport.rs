//! Layer 4: ports, TCP flags, ICMP type and code.

use core::mem::offset_of;

use sluice_abi::kind;

use super::{Broken, reload};
use crate::frame::{Frame, OFFSET_MASK};
use crate::packet::{EVASIVE, FIELD_LATER, MALFORMED, Packet, UNKNOWN_PROTOCOL, protocol};

const UDP_HEADER: u32 = 8;
const UDP_LITE_HEADER: usize = 8;
/// The common header of SCTP and the shortest header of DCCP have the same length.
const SCTP_OR_DCCP_HEADER: usize = 12;
const ICMP_HEADER: u32 = 8;
const ICMPV6_HEADER: u32 = 4;
/// The bit of [`Packet::icmp`] that marks ICMPv6.
const IS_ICMPV6: u32 = 0x1_0000;
/// Minimum TCP bytes in a first fragment that includes the flags. Fragments are multiples of eight bytes.
const TCP_BYTES_WITH_FLAGS: u32 = 16;

#[derive(Clone, Copy)]
#[repr(C, packed)]
pub(super) struct Ports {
    pub source: u16,
    pub destination: u16,
}

#[derive(Clone, Copy)]
#[repr(C, packed)]
pub(super) struct Tcp {
    pub ports: Ports,
    sequence: u32,
    acknowledgement: u32,
    pub data_offset: u8,
    pub flags: u8,
    window: u16,
    checksum: u16,
    urgent: u16,
}

#[derive(Clone, Copy)]
#[repr(C, packed)]
pub(super) struct Udp {
    pub ports: Ports,
    pub length: u16,
    checksum: u16,
}

/// The header is truncated.
struct Truncated;

#[inline(always)]
pub fn read(frame: Frame, packet: &mut Packet) -> Result<(), Broken> {
    if packet.is_later_fragment() {
        mark_fields_as_later(packet);
        return Ok(());
    }
    let offset = reload(&packet.transport) & OFFSET_MASK as u32;
    let available = reload(&packet.end).saturating_sub(offset);
    match read_fields(frame, packet, offset as usize, available) {
        Ok(()) => Ok(()),
        Err(Truncated) if packet.fragment == kind::FIRST => {
            packet.fragment = kind::FIRST_TINY;
            read_partial_header(frame, packet, offset as usize, available);
            Ok(())
        }
        Err(Truncated) => Err(Broken),
    }
}

#[inline(always)]
fn read_fields(frame: Frame, packet: &mut Packet, offset: usize, available: u32) -> Result<(), Truncated> {
    match packet.protocol {
        protocol::TCP => tcp(frame, packet, offset, available),
        protocol::UDP => udp(frame, packet, offset, available),
        protocol::UDP_LITE => ports::<UDP_LITE_HEADER>(frame, packet, offset, available),
        protocol::SCTP | protocol::DCCP => ports::<SCTP_OR_DCCP_HEADER>(frame, packet, offset, available),
        number if number == icmp_of(packet.family) => icmp(frame, packet, offset, available),
        _ => Ok(()),
    }
}

#[inline(always)]
fn tcp(frame: Frame, packet: &mut Packet, offset: usize, available: u32) -> Result<(), Truncated> {
    let header = frame.read::<Tcp>(offset).ok_or(Truncated)?;
    let length = (header.data_offset as u32 >> 4) * 4;
    if length < size_of::<Tcp>() as u32 || length > available {
        return Err(Truncated);
    }
    set_ports(packet, &header.ports);
    packet.tcp_flags = header.flags as u32;
    Ok(())
}

#[inline(always)]
fn udp(frame: Frame, packet: &mut Packet, offset: usize, available: u32) -> Result<(), Truncated> {
    let header = frame.read::<Udp>(offset).ok_or(Truncated)?;
    if available < UDP_HEADER {
        return Err(Truncated);
    }
    set_ports(packet, &header.ports);
    let length = u16::from_be(header.length) as u32;
    // In a first fragment, the length is that of the whole datagram, so only an unfragmented packet can be checked.
    if packet.fragment == kind::WHOLE && (length < UDP_HEADER || length > available) {
        packet.malformed = MALFORMED;
    }
    Ok(())
}

/// Reads the ports at the start of a header of `LENGTH` bytes.
#[inline(always)]
fn ports<const LENGTH: usize>(
    frame: Frame,
    packet: &mut Packet,
    offset: usize,
    available: u32,
) -> Result<(), Truncated> {
    if available < LENGTH as u32 {
        return Err(Truncated);
    }
    let ports = frame.read::<Ports>(offset).ok_or(Truncated)?;
    set_ports(packet, &ports);
    Ok(())
}

/// Reads the available fields of a header that continues in the next fragment. Otherwise the whole datagram
/// could bypass a rule.
#[inline(always)]
fn read_partial_header(frame: Frame, packet: &mut Packet, offset: usize, available: u32) {
    if has_ports(packet.protocol) && available >= size_of::<Ports>() as u32 {
        if let Some(ports) = frame.read::<Ports>(offset) {
            set_ports(packet, &ports);
        }
    }
    if packet.protocol == protocol::TCP {
        match frame.read::<[u8; 2]>((offset + offset_of!(Tcp, data_offset)) & OFFSET_MASK) {
            Some([_, flags]) if available >= TCP_BYTES_WITH_FLAGS => packet.tcp_flags = flags as u32,
            // The flags are in the next fragment, where no rule can match them (RFC 1858).
            _ => packet.malformed |= EVASIVE,
        }
    }
}

#[inline(always)]
fn set_ports(packet: &mut Packet, ports: &Ports) {
    packet.source_port = u16::from_be(ports.source) as u32;
    packet.destination_port = u16::from_be(ports.destination) as u32;
}

#[inline(always)]
fn icmp(frame: Frame, packet: &mut Packet, offset: usize, available: u32) -> Result<(), Truncated> {
    let is_v6 = packet.family == kind::FAMILY_V6;
    let length = if is_v6 { ICMPV6_HEADER } else { ICMP_HEADER };
    let family_bit = if is_v6 { IS_ICMPV6 } else { 0 };
    // Read the four bytes that both versions have. A length comparison covers the longer IPv4 header.
    let type_code = frame.read::<u32>(offset).ok_or(Truncated)?;
    if available < length || packet.length < offset as u32 + length {
        return Err(Truncated);
    }
    packet.icmp = family_bit | u32::from_be(type_code) >> 16;
    Ok(())
}

/// Returns the family's ICMP protocol. The other family's ICMP is treated as a protocol without fields.
#[inline(always)]
fn icmp_of(family: u32) -> u32 {
    if family == kind::FAMILY_V6 { protocol::ICMPV6 } else { protocol::ICMP }
}

/// Marks the fields of a later fragment that may be in the first fragment.
#[inline(always)]
fn mark_fields_as_later(packet: &mut Packet) {
    let number = packet.protocol;
    let is_unknown = number == UNKNOWN_PROTOCOL;
    if is_unknown || has_ports(number) {
        packet.source_port = FIELD_LATER;
        packet.destination_port = FIELD_LATER;
    }
    if is_unknown || number == protocol::TCP {
        packet.tcp_flags = FIELD_LATER;
    }
    if is_unknown || number == icmp_of(packet.family) {
        packet.icmp = FIELD_LATER;
    }
}

#[inline(always)]
fn has_ports(number: u32) -> bool {
    matches!(number, protocol::TCP | protocol::UDP | protocol::UDP_LITE | protocol::SCTP | protocol::DCCP)
}
