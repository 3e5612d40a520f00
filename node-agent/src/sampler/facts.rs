//! Answers a guard's questions about this node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use sluice_abi::SampledFlow;
use sluice_datapath::{DefenceView, Proofs, receivers};
use sluice_flood::mine::{Packet, Reaction};
use sluice_flood::standby::{Connection, Node, NodeSample};

pub const DNS_PORT: u16 = 53;
/// Long enough for a pod, or for a server on the node's own network.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(30);
/// An address has clients of DNS over TCP if its last handshake is younger than this.
const RECENT_HANDSHAKE: Duration = Duration::from_secs(3);

pub struct Facts<'a> {
    pub view: &'a DefenceView,
    pub has_leader: bool,
    /// For each VIP, whether it has TCP port 53.
    pub vips: &'a BTreeMap<IpAddr, bool>,
}

impl Facts<'_> {
    fn proofs(&self) -> Option<&Proofs> {
        self.view.proofs.as_ref()
    }

    /// Returns the kernel's record of the reaction to a packet that arrived `age_ms` ago.
    fn recorded(&self, flow: u64, age_ms: i64) -> Option<sluice_abi::Reaction> {
        self.view.reaction(SampledFlow::from_word(flow)?, Duration::from_millis(age_ms.unsigned_abs()))
    }
}

impl Node for Facts<'_> {
    fn reaction(&self, flow: u64, age: i64) -> Reaction {
        use sluice_abi::Reaction as Recorded;
        match self.recorded(flow, age) {
            None => Reaction::Unknown,
            Some(Recorded::Wanted | Recorded::Ignored | Recorded::Downloading) => Reaction::Wanted,
            Some(Recorded::Accepted) => Reaction::Accepted,
            Some(Recorded::Answered | Recorded::NoSuchName) => Reaction::Answered,
            Some(Recorded::Unanswered) => Reaction::Unanswered,
            Some(Recorded::Rejected) => Reaction::Rejected,
        }
    }

    fn lacks_name(&self, flow: u64, age: i64) -> bool {
        self.recorded(flow, age) == Some(sluice_abi::Reaction::NoSuchName)
    }

    fn is_downloading(&self, flow: u64) -> bool {
        self.recorded(flow, 0) == Some(sluice_abi::Reaction::Downloading)
    }

    fn is_ignored(&self, flow: u64) -> bool {
        self.recorded(flow, 0) == Some(sluice_abi::Reaction::Ignored)
    }

    fn has_leader(&self) -> bool {
        self.has_leader
    }

    fn is_in_set(&self, set: &str, source: IpAddr) -> bool {
        self.view.sets.get(set).is_some_and(|set| set.contents().contains(source))
    }

    fn is_local(&self, address: IpAddr) -> bool {
        self.view.addresses.contains(&address)
    }

    fn udp_ports(&self) -> Option<BTreeSet<u16>> {
        receivers::udp_ports()
            .inspect_err(|error| tracing::warn!(%error, "cannot list the node's UDP sockets"))
            .ok()
    }

    fn may_have_raw_socket(&self, protocol: u8) -> bool {
        receivers::raw_protocols().ok().is_none_or(|protocols| protocols.contains(&protocol.into()))
    }

    fn is_translated(&self, packet: &Packet) -> Option<bool> {
        let source = SocketAddr::new(packet.source(), packet.source_port()?);
        let destination = SocketAddr::new(packet.destination(), packet.destination_port()?);
        let is_translated = receivers::is_translated(source, destination).ok()?;
        // A CNI's program translates without conntrack.
        if !is_translated && self.view.has_cni_program {
            return None;
        }
        Some(is_translated)
    }

    fn trust_age(&self, sample: &NodeSample) -> Option<i64> {
        let flow = SampledFlow::from_word(sample.flow?)?;
        Some(self.proofs()?.trust_age(sample.packet.source(), flow)?.as_millis() as i64)
    }

    fn silence_of(&self, port: u16) -> Option<i64> {
        Some(self.proofs()?.silence_of(port)?.as_millis() as i64)
    }

    fn serves_dns_over_tcp(&self, address: IpAddr) -> bool {
        // A test connection cannot check a VIP, because the node's own packets do not pass its load balancer.
        if let Some(has_dns_port) = self.vips.get(&address) {
            return *has_dns_port;
        }
        self.has_dns_over_tcp_clients(address)
            || TcpStream::connect_timeout(&(address, DNS_PORT).into(), CONNECT_TIMEOUT).is_ok()
    }

    fn open_connections(&self) -> Vec<Connection> {
        let open = receivers::tcp_connections()
            .inspect_err(|error| tracing::warn!(%error, "cannot list the node's connections"));
        open.into_iter().flatten().map(|(client, server)| Connection { client, server }).collect()
    }

    fn has_dns_over_tcp_clients(&self, address: IpAddr) -> bool {
        self.proofs()
            .and_then(|proofs| proofs.dns_handshake_age(address))
            .is_some_and(|age| age < RECENT_HANDSHAKE)
    }
}
