//! Defines the flood and the probes, and the nftables ruleset that drops this flood.

use std::net::{Ipv4Addr, SocketAddrV4};

use anyhow::ensure;
use etherparse::PacketBuilder;
use ipnet::Ipv4Net;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

pub const RECEIVER_MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
pub const ROUTER_MAC: [u8; 6] = [2, 0, 0, 0, 0, 2];
pub const DEFAULT_RULESET: &str = "one prerouting rule that drops exactly the flood";

const FLOWS: usize = 4096;
const TTL: u8 = 64;
const PROBE_SOURCE_PORT: u16 = 40_000;
/// Lengths of the Ethernet, IPv4 and transport headers together.
const UDP_HEADERS: usize = 42;
const TCP_HEADERS: usize = 54;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum FloodKind {
    Udp,
    Syn,
    Ack,
}

#[derive(Clone, Debug, clap::Args)]
pub struct Traffic {
    /// Kind of flood
    #[arg(long, value_enum, default_value_t = FloodKind::Udp)]
    pub flood: FloodKind,
    /// IPv4 prefix of the flood's random sources
    #[arg(long, value_name = "CIDR", default_value = "100.64.0.0/10")]
    pub flood_sources: Ipv4Net,
    /// Source port of the flood [default: random, from 1024]
    #[arg(long, value_name = "PORT")]
    pub flood_source_port: Option<u16>,
    /// Destination port of the flood
    #[arg(long, value_name = "PORT", default_value_t = 5000)]
    pub flood_port: u16,
    /// Length of a flood frame in bytes, from 60 to 1514
    #[arg(long, value_name = "BYTES", default_value_t = 64, value_parser = clap::value_parser!(u16).range(60..=1514))]
    pub flood_size: u16,
    /// IPv4 address of the receiver, which exists only in a private network namespace
    #[arg(long, value_name = "ADDRESS", default_value = "203.0.113.1")]
    pub target: Ipv4Addr,
    /// IPv4 source of the probes
    #[arg(long, value_name = "ADDRESS", default_value = "192.0.2.1")]
    pub probe_source: Ipv4Addr,
    /// UDP destination port of the probes
    #[arg(long, value_name = "PORT", default_value_t = 443, value_parser = clap::value_parser!(u16).range(1..))]
    pub probe_port: u16,
}

impl Traffic {
    pub(super) fn validate(&self) -> anyhow::Result<()> {
        ensure!(
            self.flood != FloodKind::Udp || self.flood_port != self.probe_port,
            "the flood and the probes both use UDP port {}: change --flood-port or --probe-port",
            self.probe_port
        );
        for (flag, address) in [("--target", self.target), ("--probe-source", self.probe_source)] {
            let special = address.is_loopback() || address.is_multicast() || address.is_broadcast();
            ensure!(
                !special && !address.is_unspecified(),
                "{flag} {address} cannot belong to a host on a network: choose a unicast address"
            );
        }
        ensure!(
            self.target != self.probe_source,
            "the probes come from the target's own address: change --probe-source or --target"
        );
        Ok(())
    }

    /// Returns one frame for each flow of the flood. Every call returns the same frames.
    pub(super) fn flood_frames(&self) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut random = StdRng::seed_from_u64(0);
        let sources = self.flood_sources.network().to_bits()..=self.flood_sources.broadcast().to_bits();
        let frame = |_| {
            let port = self.flood_source_port.unwrap_or_else(|| random.random_range(1024..=u16::MAX));
            self.flood_frame(SocketAddrV4::new(random.random_range(sources.clone()).into(), port))
        };
        (0..FLOWS).map(frame).collect()
    }

    fn flood_frame(&self, source: SocketAddrV4) -> anyhow::Result<Vec<u8>> {
        let link = PacketBuilder::ethernet2(ROUTER_MAC, RECEIVER_MAC);
        let ip = link.ipv4(source.ip().octets(), self.target.octets(), TTL);
        let data = |headers| vec![0; usize::from(self.flood_size).saturating_sub(headers)];
        let mut frame = Vec::new();
        if self.flood == FloodKind::Udp {
            ip.udp(source.port(), self.flood_port).write(&mut frame, &data(UDP_HEADERS))?;
        } else {
            let tcp = ip.tcp(source.port(), self.flood_port, 1, 1024);
            let tcp = if self.flood == FloodKind::Syn { tcp.syn() } else { tcp.ack(1) };
            tcp.write(&mut frame, &data(TCP_HEADERS))?;
        }
        Ok(frame)
    }

    /// Returns a probe that ends with eight bytes for a timestamp. It has no UDP checksum, so these bytes can change.
    ///
    /// The queue does not copy a probe, because it is shorter than 60 bytes.
    pub(super) fn probe_frame(&self) -> anyhow::Result<Vec<u8>> {
        let link = PacketBuilder::ethernet2(ROUTER_MAC, RECEIVER_MAC);
        let ip = link.ipv4(self.probe_source.octets(), self.target.octets(), TTL);
        let mut frame = Vec::new();
        ip.udp(PROBE_SOURCE_PORT, self.probe_port).write(&mut frame, &[0; 8])?;
        frame[UDP_HEADERS - 2..UDP_HEADERS].fill(0);
        Ok(frame)
    }

    pub(super) fn describe_flood(&self) -> String {
        let kind = match self.flood {
            FloodKind::Udp => "UDP",
            FloodKind::Syn => "TCP SYN",
            FloodKind::Ack => "TCP ACK",
        };
        let port = self.flood_source_port.map_or_default(|port| format!(" port {port}"));
        let Traffic { flood_size, flood_sources, target, flood_port, .. } = self;
        format!("{flood_size}-byte {kind} frames from {flood_sources}{port} to {target} port {flood_port}")
    }

    pub(super) fn describe_probes(&self) -> String {
        format!("UDP from {} to {} port {}", self.probe_source, self.target, self.probe_port)
    }

    /// Returns a single rule without a counter, which runs before connection tracking and routing.
    pub(super) fn nftables_ruleset(&self) -> String {
        let (protocol, flags) = match self.flood {
            FloodKind::Udp => ("udp", ""),
            FloodKind::Syn => ("tcp", " tcp flags syn"),
            FloodKind::Ack => ("tcp", " tcp flags ack"),
        };
        let source_port = self.flood_source_port.map(|port| format!(" {protocol} sport {port}"));
        let (sources, source_port) = (self.flood_sources.trunc(), source_port.unwrap_or_default());
        format!(
            "table ip flood {{\n  chain prerouting {{\n    type filter hook prerouting priority raw;\n    \
             ip saddr {sources}{source_port} {protocol} dport {}{flags} drop\n  }}\n}}\n",
            self.flood_port
        )
    }
}
