//! The headers above IP, as far as rules read them: TCP (RFC 9293), UDP (RFC 768), UDP-Lite (RFC 3828), SCTP (RFC 9260),
//! DCCP (RFC 4340), ICMP (RFC 792), ICMPv6 (RFC 4443).

use std::net::IpAddr;

use super::{Fragment, Packet, Ports, Transport, protocol, u16_at};

/// Minimum TCP bytes in a first fragment that includes the flags. Fragments are multiples of eight bytes.
const TCP_START: usize = 16;
const TCP_FLAGS_OFFSET: usize = 13;

/// Sets the packet's layer-4 fields and error flags. `payload` runs from the upper-layer header to the end of
/// the IP packet.
pub(super) fn read(number: u8, payload: &[u8], packet: &mut Packet) {
    if packet.is_later_fragment() {
        return;
    }
    let start = packet.headers;
    packet.layers.transport = Some(start);
    let is_v4 = packet.ip.is_some_and(|ip| ip.source.is_ipv4());
    let Some(length) = min_header_length(number, is_v4) else {
        packet.layers.payload = Some(start);
        return;
    };
    packet.headers += length;
    match payload.get(..length).and_then(|header| fields(number, header, payload.len())) {
        Some(transport) => {
            packet.transport = transport;
            packet.layers.payload = length_with_options(number, payload).map(|length| start + length);
            if number == protocol::UDP && packet.fragment == Fragment::Whole && !udp_length_fits(payload) {
                packet.malformed = true;
            }
        }
        // The header is truncated or declares an invalid length.
        None => match packet.fragment {
            Fragment::First { .. } => {
                packet.fragment = Fragment::First { tiny: true };
                packet.transport = partial_fields(number, payload).unwrap_or(Transport::None);
                // The flags would be in the next fragment, where no rule sees them (RFC 1858).
                if number == protocol::TCP && packet.transport == Transport::None {
                    packet.mark_evasive();
                }
            }
            _ => packet.malformed = true,
        },
    }
}

/// Reads the available fields of a header that continues in the next fragment.
fn partial_fields(number: u8, payload: &[u8]) -> Option<Transport> {
    match number {
        protocol::TCP => {
            let start = payload.first_chunk::<TCP_START>()?;
            Some(Transport::Tcp { ports: ports(start)?, flags: start[TCP_FLAGS_OFFSET] })
        }
        protocol::ICMP | protocol::ICMPV6 => None,
        _ => Some(Transport::Ported(ports(payload)?)),
    }
}

/// Returns the minimum header length, or `None` for a protocol without fields that rules can match.
fn min_header_length(number: u8, is_v4: bool) -> Option<usize> {
    match (number, is_v4) {
        (protocol::TCP, _) => Some(20),
        (protocol::UDP | protocol::UDP_LITE, _) => Some(8),
        (protocol::SCTP | protocol::DCCP, _) => Some(12),
        (protocol::ICMP, true) => Some(8),
        (protocol::ICMPV6, false) => Some(4),
        _ => None,
    }
}

/// Returns the header length including options, or `None` if the header declares less than its minimum.
fn length_with_options(number: u8, header: &[u8]) -> Option<usize> {
    match number {
        protocol::TCP => Some(declared_tcp_length(header)),
        protocol::SCTP => Some(12),
        protocol::DCCP => Some(usize::from(header[4]) * 4).filter(|length| *length >= 12),
        _ => Some(8),
    }
}

/// Reads the fields of a header.
///
/// `available` counts the bytes from the header to the packet's end. Returns `None` if TCP's data offset is
/// invalid.
fn fields(number: u8, header: &[u8], available: usize) -> Option<Transport> {
    match number {
        protocol::TCP => {
            let length = declared_tcp_length(header);
            let is_whole = length >= header.len() && length <= available;
            is_whole.then_some(Transport::Tcp { ports: ports(header)?, flags: header[TCP_FLAGS_OFFSET] })
        }
        protocol::ICMP | protocol::ICMPV6 => Some(Transport::Icmp { icmp_type: header[0], code: header[1] }),
        _ => Some(Transport::Ported(ports(header)?)),
    }
}

/// Converts the data offset of a TCP header to bytes.
fn declared_tcp_length(header: &[u8]) -> usize {
    usize::from(header[12] >> 4) * 4
}

fn ports(payload: &[u8]) -> Option<Ports> {
    Some(Ports { source: u16_at(payload, 0)?, destination: u16_at(payload, 2)? })
}

/// The length includes the header. The 0 of IPv6 jumbograms is invalid here, because no frame is that long.
fn udp_length_fits(payload: &[u8]) -> bool {
    u16_at(payload, 4).is_some_and(|length| (8..=payload.len()).contains(&usize::from(length)))
}

/// Whether a later fragment with this protocol may belong to a datagram with ports.
pub(crate) fn may_have_ports(number: Option<u8>) -> bool {
    number.is_none_or(|number| {
        [protocol::TCP, protocol::UDP, protocol::UDP_LITE, protocol::SCTP, protocol::DCCP].contains(&number)
    })
}

/// The same for TCP flags.
pub(crate) fn may_have_flags(number: Option<u8>) -> bool {
    number.is_none_or(|number| number == protocol::TCP)
}

/// The same for ICMP of the address's family.
pub(crate) fn may_be_icmp(number: Option<u8>, address: IpAddr) -> bool {
    let icmp = if address.is_ipv4() { protocol::ICMP } else { protocol::ICMPV6 };
    number.is_none_or(|number| number == icmp)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict for a truncated capture is certain only if all of these bytes were captured.
    #[test]
    fn headers_end_where_the_last_field_is_read() {
        let v4 = |number: u8, payload: &[u8]| {
            let mut frame = vec![0; 34];
            frame[12..14].copy_from_slice(&[8, 0]);
            frame[14..18].copy_from_slice(&[0x45, 0, 0, (20 + payload.len()) as u8]);
            frame[23] = number;
            frame.extend(payload);
            Packet::parse(&frame).headers
        };
        let mut tcp = [0; 40];
        tcp[12] = 10 << 4;
        assert_eq!(v4(protocol::TCP, &tcp), 54, "options are not read");
        assert_eq!(v4(protocol::UDP, &[0; 30]), 42);
        assert_eq!(v4(47, &[0; 30]), 34, "GRE has no fields");
        assert_eq!(v4(protocol::TCP, &[0; 4]), 54, "a truncated header counts in full");
        assert_eq!(Packet::parse(&[0; 60]).headers, 14, "neither IP nor a tag");
    }
}
