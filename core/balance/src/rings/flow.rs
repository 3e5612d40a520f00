//! Hashes a flow as the eBPF program does.

use std::net::IpAddr;

use super::ring::Ring;

/// The five-tuple that identifies a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    pub source: IpAddr,
    pub source_port: u16,
    pub destination: IpAddr,
    pub destination_port: u16,
    /// 6 TCP, 17 UDP.
    pub protocol: u8,
}

/// Multipliers of MurmurHash3's 64-bit finaliser (Appleby, public domain).
const FIRST_MULTIPLIER: u64 = 0xff51_afd7_ed55_8ccd;
const SECOND_MULTIPLIER: u64 = 0xc4ce_b9fe_1a85_ec53;

impl Flow {
    /// Returns the flow as the eBPF program hashes it under client affinity: without its ports and protocol.
    #[must_use]
    pub fn with_client_affinity(self) -> Flow {
        Flow { source_port: 0, destination_port: 0, protocol: 0, ..self }
    }

    /// Returns the key under which a backend with this seed records the connection (`ebpf/src/balance/agentless.rs`).
    pub fn fingerprint(&self, seed: u64) -> u64 {
        hash(self, seed) & !1
    }

    /// Returns the flow's slot in a ring whose size is a power of two.
    pub fn slot(&self, size: u32) -> u32 {
        slot_hash(self) & (size - 1)
    }
}

impl Ring {
    /// Returns the slot that the eBPF program picks for the flow, or `None` if the ring has size 0.
    pub fn slot_of(&self, flow: &Flow) -> Option<usize> {
        let mask = self.len().checked_sub(1)?;
        Some(slot_hash(flow) as usize & mask)
    }

    /// Returns the current backend of the flow's slot.
    pub fn backend(&self, flow: &Flow) -> Option<IpAddr> {
        self.owner(self.slot_of(flow)?)
    }
}

/// Returns the bits that select a slot: the upper half of the hash without a seed.
fn slot_hash(flow: &Flow) -> u32 {
    (hash(flow, 0) >> 32) as u32
}

fn hash(flow: &Flow, seed: u64) -> u64 {
    let ports =
        u64::from(flow.source_port) << 32 | u64::from(flow.destination_port) << 16 | u64::from(flow.protocol);
    let [source_high, source_low] = halves(flow.source);
    let [destination_high, destination_low] = halves(flow.destination);
    let mut mixed = ports ^ seed;
    for word in [source_low, source_high, destination_low, destination_high] {
        mixed = (mixed ^ word).wrapping_mul(FIRST_MULTIPLIER);
        mixed ^= mixed >> 32;
    }
    let finished = (mixed ^ mixed >> 33).wrapping_mul(SECOND_MULTIPLIER);
    finished ^ finished >> 33
}

/// Returns the high and the low 64 bits. IPv4 counts as `::ffff:a.b.c.d`.
fn halves(address: IpAddr) -> [u64; 2] {
    let bits = match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().to_bits(),
        IpAddr::V6(v6) => v6.to_bits(),
    };
    [(bits >> 64) as u64, bits as u64]
}
