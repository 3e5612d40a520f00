//! The hash of a flow. It must be the same on every node, also during an upgrade, so that a flow that moves to another node keeps its backend.
//! `core/balance/src/rings/flow.rs` has a copy.

use sluice_abi::{Feature, Service, role};

use crate::constants::enabled;
use crate::hash::mix;
use crate::packet::Packet;

/// The second multiplier of MurmurHash3's 64-bit finaliser (Appleby, public domain).
const MURMUR_MULTIPLIER: u64 = 0xc4ce_b9fe_1a85_ec53;

#[derive(Clone, Copy)]
pub struct Flow {
    pub source: [u64; 2],
    pub destination: [u64; 2],
    pub source_port: u32,
    pub destination_port: u32,
    pub protocol: u32,
}

impl Flow {
    #[inline(always)]
    pub fn of(packet: &Packet) -> Flow {
        let Packet { source, destination, source_port, destination_port, protocol, .. } = *packet;
        Flow { source, destination, source_port, destination_port, protocol }
    }

    /// Returns the hash that selects the ring slot with its high half.
    #[inline(always)]
    pub fn ring_hash(&self, service: &Service) -> u64 {
        self.hash_for_roles(service.roles)
    }

    #[inline(always)]
    fn hash_for_roles(&self, roles: u32) -> u64 {
        let has_client_affinity = roles & role::AFFINITY != 0;
        let ports = if has_client_affinity { 0 } else { self.ports() };
        self.hash(ports)
    }

    /// Packs both ports and the protocol into one word.
    #[inline(always)]
    pub fn ports(&self) -> u64 {
        (self.source_port as u64) << 32 | (self.destination_port as u64) << 16 | self.protocol as u64
    }

    /// Hashes the addresses together with one more word.
    #[inline(always)]
    pub fn hash(&self, word: u64) -> u64 {
        let mut hash = mix(word, self.source[1]);
        hash = mix(hash, self.source[0]);
        hash = mix(hash, self.destination[1]);
        hash = mix(hash, self.destination[0]);
        hash ^= hash >> 33;
        hash = hash.wrapping_mul(MURMUR_MULTIPLIER);
        hash ^ hash >> 33
    }
}

/// Like [`Flow::ring_hash`] for a port with these roles. The pipeline's paths share this copy, which keeps the program small.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn hash_flow(packet: *const Packet, roles: u32) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    Flow::of(packet).hash_for_roles(roles)
}
