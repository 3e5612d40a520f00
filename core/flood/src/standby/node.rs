//! The guard's input: samples, and the facts that only the node has.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::detect::{CapturedPacket, Rate};
use crate::mine::{Packet, Reaction};

pub trait Node {
    /// Returns the node's reaction so far to a packet of this flow that arrived `age_ms` ago.
    fn reaction(&self, flow: u64, age_ms: i64) -> Reaction;

    /// Whether that reaction was the DNS answer NXDOMAIN.
    fn lacks_name(&self, flow: u64, age_ms: i64) -> bool;

    /// Whether the node sends full datagrams on this wanted flow.
    fn is_downloading(&self, flow: u64) -> bool;

    /// Whether the node has not sent on this wanted flow for a second or two.
    fn is_ignored(&self, flow: u64) -> bool;

    /// Whether the node is connected to the leader.
    fn has_leader(&self) -> bool;

    fn is_in_set(&self, set: &str, source: IpAddr) -> bool;

    /// Whether the node's own network stack receives the packets for this address.
    fn is_local(&self, address: IpAddr) -> bool;

    /// Returns the ports of the node's UDP sockets, or `None` if they cannot be read.
    fn udp_ports(&self) -> Option<BTreeSet<u16>>;

    fn may_have_raw_socket(&self, protocol: u8) -> bool;

    /// Whether the node has given this UDP packet another destination. Returns `None` if it cannot know.
    fn is_translated(&self, packet: &Packet) -> Option<bool>;

    /// Returns how long before the sample its source has proved its address over TCP, or `None` if the source is not trusted.
    fn trust_age(&self, sample: &NodeSample) -> Option<i64>;

    /// Returns the time since the node last sent from this UDP port, or `None` if it cannot know.
    fn silence_of(&self, port: u16) -> Option<i64>;

    /// Whether TCP port 53 of the address accepts the node's own connections. It may block for a moment.
    fn serves_dns_over_tcp(&self, address: IpAddr) -> bool;

    /// Whether a client has connected to TCP port 53 of the address in the last few seconds.
    fn has_dns_over_tcp_clients(&self, address: IpAddr) -> bool;

    /// Returns the established TCP connections that end at the node or pass its conntrack, each once. It is slow.
    fn open_connections(&self) -> Vec<Connection>;
}

/// A TCP connection, as its SYN arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Connection {
    pub client: SocketAddr,
    pub server: SocketAddr,
}

#[derive(Clone, Debug)]
pub struct NodeSample {
    pub packet: Packet,
    pub captured: CapturedPacket,
    /// The sample stands for this many packets.
    pub rate: u32,
    /// Identifies the packet's flow to the [`Node`]. `None` if the node's reaction cannot be known.
    pub flow: Option<u64>,
    pub treatment: Treatment,
    /// The packet came out of a load balancer's tunnel.
    pub is_at_backend: bool,
}

/// The data plane's treatment of a sampled packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// It passed, and the node had sent on its flow before.
    Wanted,
    Passed,
    /// A rule let it through to see the node's reaction.
    Trickled,
    /// A load balancer sent it on.
    Balanced,
    DroppedByStandby,
    /// The limit of a service's capacity dropped it.
    OverCapacity,
    DroppedByMitigation,
    /// A user's filter or a load balancer dropped it.
    Dropped,
}

impl NodeSample {
    /// Returns the seconds of traffic at the threshold that the sample stands for.
    pub(super) fn load(&self, threshold: Rate) -> f64 {
        let volume = Rate::of(self.rate.into(), self.captured.length);
        (volume.packets_per_second / threshold.packets_per_second)
            .max(volume.bits_per_second / threshold.bits_per_second)
    }
}
