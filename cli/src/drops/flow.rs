//! The addresses, protocol and ports of a dropped packet, as separate fields for log pipelines.

use std::net::IpAddr;

use etherparse::{LaxNetSlice, LaxSlicedPacket, TransportSlice};
use sluice_plan::protocol::{TCP, UDP};

/// Protocols whose header begins with two ports. The last three are DCCP, SCTP and UDP-Lite.
const WITH_PORTS: [u8; 5] = [TCP, UDP, 33, 132, 136];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
    /// The source port and the destination port.
    pub ports: Option<[u16; 2]>,
}

impl Flow {
    /// Returns `None` for a frame without an IP header.
    pub fn of(frame: &[u8]) -> Option<Flow> {
        let sliced = LaxSlicedPacket::from_ethernet(frame).ok()?;
        let (source, destination, payload, is_later_fragment): (IpAddr, IpAddr, _, _) = match sliced
            .net
            .as_ref()?
        {
            LaxNetSlice::Ipv4(ip) => {
                let header = ip.header();
                let is_later = header.fragments_offset().value() > 0;
                (header.source_addr().into(), header.destination_addr().into(), ip.payload(), is_later)
            }
            LaxNetSlice::Ipv6(ip) => {
                let header = ip.header();
                let is_later = ip.extensions().clone().into_iter().any(|extension| {
                    matches!(extension, etherparse::Ipv6ExtensionSlice::Fragment(fragment) if fragment.fragment_offset().value() > 0)
                });
                (header.source_addr().into(), header.destination_addr().into(), ip.payload(), is_later)
            }
            LaxNetSlice::Arp(_) => return None,
        };
        let protocol = payload.ip_number.0;
        let ports = match (&sliced.transport, payload.payload) {
            (Some(TransportSlice::Tcp(tcp)), _) => Some([tcp.source_port(), tcp.destination_port()]),
            (Some(TransportSlice::Udp(udp)), _) => Some([udp.source_port(), udp.destination_port()]),
            // The parser leaves first fragments, truncated headers and the rarer protocols alone.
            (_, &[a, b, c, d, ..]) if WITH_PORTS.contains(&protocol) && !is_later_fragment => {
                Some([u16::from_be_bytes([a, b]), u16::from_be_bytes([c, d])])
            }
            _ => None,
        };
        Some(Flow { source, destination, protocol, ports })
    }
}
