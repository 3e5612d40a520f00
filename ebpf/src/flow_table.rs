//! Finds flows in the flow table. `ebpf/abi/src/flow.rs` describes the table, and `flow_table/record.rs` fills it.

#[cfg(not(feature = "tc"))]
pub mod answered;
pub mod closing;
pub mod handshake;
#[cfg(feature = "tc")]
pub mod incoming;
mod lookup;
#[cfg(not(feature = "tc"))]
pub mod newcomer;
#[cfg(feature = "tc")]
mod record;
pub mod reply;
pub mod served;
pub mod socket_flow;
#[cfg(feature = "tc")]
mod summarise;
#[cfg(not(feature = "tc"))]
pub mod unknown;
#[cfg(not(feature = "tc"))]
pub mod wanted;

use sluice_abi::{FLOW_TIME_SHIFT, FLOW_WAYS, Feature, FlowEntry, FlowKey, defence_word, kind};

use crate::clock::jiffies_ns;
use crate::constants::enabled;
use crate::hash::{mix, sum_of_words};
use crate::maps::{DEFENCE, FLOWS};
use crate::packet::{Packet, protocol};

#[derive(Clone, Copy)]
pub struct Flow {
    /// An IPv4 address is in the low 32 bits, and all others are 0.
    remote: [u64; 2],
    /// The remote port in the high half, and the local one in the low half. Other protocols than TCP and UDP have 0.
    ports: u32,
    protocol: u32,
}

#[derive(Clone, Copy)]
struct Keys {
    flow: FlowKey,
    /// The key of the flow's remote address.
    peer: FlowKey,
}

impl Flow {
    /// Takes the fields as a [`Packet`](crate::packet::Packet) has them. The ports are an array, because a struct enlarges some
    /// stack frames.
    #[inline(always)]
    pub fn of_parsed(
        family: u32,
        [high, low]: [u64; 2],
        protocol: u32,
        [remote_port, local_port]: [u16; 2],
    ) -> Flow {
        let has_ports = matches!(protocol, protocol::TCP | protocol::UDP);
        Flow {
            remote: [high, if family == kind::FAMILY_V4 { low as u32 as u64 } else { low }],
            ports: if has_ports { (remote_port as u32) << 16 | local_port as u32 } else { 0 },
            protocol,
        }
    }

    /// Returns the flow of a packet whose source is the remote end.
    #[inline(always)]
    pub fn incoming(packet: &Packet) -> Flow {
        let ports = [packet.source_port as u16, packet.destination_port as u16];
        let ports = if packet.is_later_fragment() { [0; 2] } else { ports };
        Flow::of_parsed(packet.family, packet.source, packet.protocol, ports)
    }

    /// Returns the flow of a packet whose destination is the remote end.
    #[inline(always)]
    fn outgoing(packet: &Packet) -> Flow {
        let ports = [packet.destination_port as u16, packet.source_port as u16];
        let ports = if packet.is_later_fragment() { [0; 2] } else { ports };
        Flow::of_parsed(packet.family, packet.destination, packet.protocol, ports)
    }

    #[inline(always)]
    fn keys(&self) -> Keys {
        let sum = sum_of_words(self.remote);
        let peer_hash = mix(sum >> 32, sum);
        let flow_hash = mix(peer_hash, (self.protocol as u64) << 32 | self.ports as u64);
        let [flow, peer] = [flow_hash, peer_hash].map(FlowKey::from_hash);
        Keys { flow, peer }
    }

    /// Returns the key under which the load balancer and outgoing filters find the flow. A CNI's program may translate the local port.
    #[inline(always)]
    fn claim_key(&self) -> FlowKey {
        let keys = self.keys();
        if enabled(Feature::RemoteEnds) {
            remote_end(keys.peer, self.protocol, self.ports)
        } else {
            keys.flow
        }
    }
}

/// Returns the key of a flow's remote end. `peer` is the key of its remote address, and only the low byte of `protocol` is used.
/// `node-agent/datapath/src/flow_recorders/table.rs` has a copy.
#[inline(always)]
fn remote_end(peer: FlowKey, protocol: u32, ports: u32) -> FlowKey {
    let remote_port = (ports >> 16) as u64;
    FlowKey::from_hash(mix(peer.bits(), (protocol as u64) << 56 | remote_port << 40))
}

/// Returns the table's time.
#[inline(always)]
fn now() -> u64 {
    jiffies_ns() >> FLOW_TIME_SHIFT
}

/// Whether the flow table has every open connection.
#[inline(always)]
pub fn is_complete() -> bool {
    // SAFETY: an aligned word of the map, which the agent writes.
    DEFENCE.get_ptr(defence_word::FLOWS_COMPLETE).is_some_and(|word| unsafe { word.read_volatile() } != 0)
}

/// A bucket of the table.
#[derive(Clone, Copy)]
struct Bucket(*mut u64);

impl Bucket {
    #[inline(always)]
    fn at(index: u32) -> Option<Bucket> {
        FLOWS.get_ptr_mut(index).map(|bucket| Bucket(bucket.cast()))
    }

    #[inline(always)]
    fn get(self, way: usize) -> FlowEntry {
        // SAFETY: an aligned word of the map, which other CPUs may overwrite.
        FlowEntry(unsafe { self.0.add(way % FLOW_WAYS).read_volatile() })
    }

    #[inline(always)]
    fn set(self, way: usize, entry: FlowEntry) {
        // SAFETY: an aligned word of the map.
        unsafe { self.0.add(way % FLOW_WAYS).write_volatile(entry.0) }
    }

    /// Returns the first entry that satisfies `test`, with its position.
    #[inline(always)]
    fn find(self, test: impl Fn(FlowEntry) -> bool) -> Option<(usize, FlowEntry)> {
        (0..FLOW_WAYS).map(|way| (way, self.get(way))).find(|(_, entry)| test(*entry))
    }
}
