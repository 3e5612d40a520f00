//! The addresses, protocol and ports of a dropped packet, as separate fields for log pipelines.

use std::net::IpAddr;

use etherparse::{Ipv6ExtensionSlice, LaxNetSlice, LaxSlicedPacket, TransportSlice};
use sluice_plan::protocol::{TCP, UDP};

const DCCP: u8 = 33;
const SCTP: u8 = 132;
const UDP_LITE: u8 = 136;
/// Protocols whose header begins with two ports.
const WITH_PORTS: [u8; 5] = [TCP, UDP, DCCP, SCTP, UDP_LITE];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
    pub ports: Option<Ports>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    pub source: u16,
    pub destination: u16,
}

impl Flow {
    /// Returns `None` for a frame without an IP header.
    pub fn of(frame: &[u8]) -> Option<Flow> {
        let sliced = LaxSlicedPacket::from_ethernet(frame).ok()?;
        let network = sliced.net.as_ref()?;
        let (source, destination, payload) = match network {
            LaxNetSlice::Ipv4(ip) => {
                (ip.header().source_addr().into(), ip.header().destination_addr().into(), ip.payload())
            }
            LaxNetSlice::Ipv6(ip) => {
                (ip.header().source_addr().into(), ip.header().destination_addr().into(), ip.payload())
            }
            LaxNetSlice::Arp(_) => return None,
        };

        let protocol = payload.ip_number.0;
        let ports = match &sliced.transport {
            Some(TransportSlice::Tcp(tcp)) => {
                Some(Ports { source: tcp.source_port(), destination: tcp.destination_port() })
            }
            Some(TransportSlice::Udp(udp)) => {
                Some(Ports { source: udp.source_port(), destination: udp.destination_port() })
            }
            // The parser finds no transport header in a first fragment, a truncated header or a rarer protocol.
            _ if WITH_PORTS.contains(&protocol) && !is_later_fragment(network) => {
                leading_ports(payload.payload)
            }
            _ => None,
        };
        Some(Flow { source, destination, protocol, ports })
    }
}

fn is_later_fragment(network: &LaxNetSlice) -> bool {
    match network {
        LaxNetSlice::Ipv4(ip) => ip.header().fragments_offset().value() > 0,
        LaxNetSlice::Ipv6(ip) => ip.extensions().clone().into_iter().any(|extension| match extension {
            Ipv6ExtensionSlice::Fragment(fragment) => fragment.fragment_offset().value() > 0,
            _ => false,
        }),
        LaxNetSlice::Arp(_) => false,
    }
}

/// Reads the ports from the first four bytes of a transport header.
fn leading_ports(header: &[u8]) -> Option<Ports> {
    let (source, rest) = header.split_first_chunk()?;
    let destination = rest.first_chunk()?;
    Some(Ports { source: u16::from_be_bytes(*source), destination: u16::from_be_bytes(*destination) })
}
