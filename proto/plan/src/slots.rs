//! Ring slot calculations on which the operator and the agents must agree.

use std::net::IpAddr;

/// A set of ring slots, as a bitmap in which slot 0 is the lowest bit of the first byte.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotSet(pub Vec<u8>);

impl SlotSet {
    pub fn contains(&self, slot: u32) -> bool {
        self.0.get(slot as usize / 8).is_some_and(|byte| byte >> (slot % 8) & 1 == 1)
    }
}

impl FromIterator<u32> for SlotSet {
    fn from_iter<T: IntoIterator<Item = u32>>(slots: T) -> SlotSet {
        let mut bytes = Vec::new();
        for slot in slots {
            bytes.resize(bytes.len().max(slot as usize / 8 + 1), 0);
            bytes[slot as usize / 8] |= 1 << (slot % 8);
        }
        SlotSet(bytes)
    }
}

/// Returns the backend that stands in for a slot's dead owner. Every node and every release must choose the same one.
pub fn substitute(slot: u32, backends: impl IntoIterator<Item = IpAddr>) -> Option<IpAddr> {
    // The finalizer of SplitMix64.
    let mix = |value: u64| {
        let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        value ^ value >> 31
    };
    // Rendezvous hashing: the backend with the highest score for this slot wins.
    backends.into_iter().max_by_key(|backend| {
        let bits = match backend {
            IpAddr::V4(v4) => v4.to_ipv6_mapped().to_bits(),
            IpAddr::V6(v6) => v6.to_bits(),
        };
        let high = (bits >> 64) as u64;
        let low = bits as u64;
        let address_hash = mix(mix(high) ^ low);
        mix(address_hash ^ u64::from(slot))
    })
}
