//! Defines the packets that `bench defences` measures.

use std::net::{Ipv4Addr, Ipv6Addr};

use etherparse::{IpHeaders, Ipv4Header, PacketBuilder, ip_number};
use sluice_datapath::bench::Repeatable;
use sluice_datapath::test_run::XdpAction;
use sluice_e2e::packets::typical::MAC;

/// The addresses of a fleet's first edge.
pub const NODE4: Ipv4Addr = Ipv4Addr::new(10, 80, 1, 2);
pub const NODE6: Ipv6Addr = Ipv6Addr::new(0xfd80, 1, 0, 0, 0, 0, 0, 2);
pub const FLOODED_PORT: u16 = 80;
pub const OTHER_PORT: u16 = 443;
pub const CLOSED_PORT: u16 = 9999;
/// The options of a Linux client's SYN.
const OPTIONS: [u8; 20] = [2, 4, 5, 0xb4, 4, 2, 8, 10, 1, 2, 3, 4, 0, 0, 0, 0, 1, 3, 3, 7];
const SINGLE_RUNS: usize = 200;
/// A firewall drops the sources of its country, and a defence lets a trickle through.
const EXPECTED_RUNS: usize = 170;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Syn,
    Ack,
    /// Only the peer gets it. The search generates the RSTs of the nodes.
    Rst,
    ClosedUdp,
    Innocent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Packet {
    pub kind: Kind,
    pub is_v6: bool,
}

impl Kind {
    pub const ALL: [Kind; 4] = [Kind::Syn, Kind::Ack, Kind::ClosedUdp, Kind::Innocent];

    pub fn name(self) -> &'static str {
        match self {
            Kind::Syn => "challenged SYN",
            Kind::Ack => "unknown ACK",
            Kind::Rst => "RST",
            Kind::ClosedUdp => "UDP at a closed port",
            Kind::Innocent => "TCP to another, open port",
        }
    }

    pub fn has_peer(self) -> bool {
        matches!(self, Kind::Syn | Kind::Ack | Kind::Rst)
    }
}

impl Packet {
    pub fn all() -> impl Iterator<Item = Packet> {
        Kind::ALL.into_iter().flat_map(|kind| [false, true].map(|is_v6| Packet { kind, is_v6 }))
    }

    /// Returns a frame of 74 bytes for IPv4. The fields that the wrapper varies are zero.
    pub fn frame(self) -> Vec<u8> {
        let (link, mut frame) = (PacketBuilder::ethernet2(MAC, MAC), Vec::new());
        let ip = if self.is_v6 {
            link.ipv6(Ipv6Addr::new(0x2a00, 0, 0, 0, 0, 0, 0, 1).octets(), NODE6.octets(), 64)
        } else {
            // xdp_synproxy drops a packet without the flag Don't Fragment, which this header has.
            let header = Ipv4Header::new(0, 64, ip_number::TCP, [0; 4], NODE4.octets()).unwrap_or_default();
            link.ip(IpHeaders::Ipv4(header, Default::default()))
        };
        let written = match self.kind {
            Kind::Syn => match ip.tcp(0, FLOODED_PORT, 0, 64_240).syn().options_raw(&OPTIONS) {
                Ok(segment) => segment.write(&mut frame, &[]),
                Err(_) => Ok(()),
            },
            Kind::Ack => ip.tcp(0, FLOODED_PORT, 0, 502).ack(0).write(&mut frame, &[0; 20]),
            Kind::Rst => ip.tcp(0, FLOODED_PORT, 0, 0).rst().write(&mut frame, &[0; 20]),
            Kind::Innocent => ip.tcp(0, OTHER_PORT, 0, 502).ack(0).write(&mut frame, &[0; 20]),
            Kind::ClosedUdp => ip.udp(0, CLOSED_PORT).write(&mut frame, &[0; 32]),
        };
        written.map_or(Vec::new(), |()| frame)
    }

    /// Whether single packets show that the program does what the row says.
    pub fn has_verdict(self, program: &Repeatable, ingress: u32) -> anyhow::Result<bool> {
        let (frame, mut matching) = (self.frame(), 0);
        let expected = match self.kind {
            Kind::Syn => XdpAction::Tx,
            Kind::Ack | Kind::Rst | Kind::ClosedUdp => XdpAction::Drop,
            Kind::Innocent => XdpAction::Pass,
        };
        for _ in 0..SINGLE_RUNS {
            matching += usize::from(program.run(&frame, 1, ingress)? == expected);
        }
        Ok(matching >= EXPECTED_RUNS)
    }
}
