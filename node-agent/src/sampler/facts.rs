//! Answers a guard's questions about this node, on the data plane's thread.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use sluice_abi::SampledFlow;
use sluice_datapath::{Datapath, receivers};
use sluice_flood::mine::{Packet, Reaction};
use sluice_flood::standby::Node;

pub struct Facts<'a> {
    pub datapath: &'a Datapath,
    pub has_leader: bool,
}

impl Facts<'_> {
    fn recorded(&self, flow: u64, age: i64) -> Option<sluice_abi::Reaction> {
        self.datapath.reaction(SampledFlow::from_word(flow)?, Duration::from_millis(age.unsigned_abs()))
    }
}

impl Node for Facts<'_> {
    fn reaction(&self, flow: u64, age: i64) -> Reaction {
        use sluice_abi::Reaction as Recorded;
        match self.recorded(flow, age) {
            None => Reaction::Unknown,
            Some(Recorded::Wanted | Recorded::Tolerated) => Reaction::Wanted,
            Some(Recorded::Accepted) => Reaction::Accepted,
            Some(Recorded::Answered | Recorded::NoSuchName) => Reaction::Answered,
            Some(Recorded::Unanswered) => Reaction::Unanswered,
            Some(Recorded::Rejected) => Reaction::Rejected,
        }
    }

    fn lacks_name(&self, flow: u64, age: i64) -> bool {
        self.recorded(flow, age) == Some(sluice_abi::Reaction::NoSuchName)
    }

    fn is_one_sided(&self, flow: u64) -> bool {
        self.recorded(flow, 0) == Some(sluice_abi::Reaction::Tolerated)
    }

    fn has_leader(&self) -> bool {
        self.has_leader
    }

    fn is_in_set(&self, set: &str, source: IpAddr) -> bool {
        self.datapath.sets().get(set).is_some_and(|set| set.contents().contains(source))
    }

    fn is_local(&self, address: IpAddr) -> bool {
        self.datapath.is_local(address)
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
        (is_translated || !self.datapath.has_cni_program()).then_some(is_translated)
    }
}
