//! Matches on Ethernet addresses.

use serde::{Deserialize, Serialize};

const MAC_BITS: u32 = 48;

/// Matches the MAC addresses that equal `address` under `mask`. `address` has no bits outside the mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MacMatch {
    pub address: [u8; 6],
    pub mask: [u8; 6],
}

impl MacMatch {
    /// The maximum number of address ranges that one match may expand to.
    pub const MAX_RANGES: u64 = 1024;

    /// Returns the number of address ranges that this match expands to. Each wildcard bit above the mask's lowest set bit doubles
    /// it.
    pub fn ranges(&self) -> u64 {
        1 << (MAC_BITS - self.mask_bits().count_ones() - self.free_below())
    }

    /// Returns the first and last address of each range as integers, in ascending order.
    pub fn spans(&self) -> impl Iterator<Item = (u64, u64)> + use<> {
        let within_range = (1u64 << self.free_below()) - 1;
        // Each combination of the upper wildcard bits starts another range.
        let upper_wildcards = !self.mask_bits() & ((1 << MAC_BITS) - 1) & !within_range;
        let address = self.address_bits();
        let next_combination = move |combination: &u64| {
            // Setting the other bits to 1 makes the carry pass through them.
            let next = (combination | !upper_wildcards).wrapping_add(1) & upper_wildcards;
            if next == 0 { None } else { Some(next) }
        };
        let combinations = std::iter::successors(Some(0), next_combination);
        combinations.map(move |combination| (address | combination, address | combination | within_range))
    }

    /// Returns the number of wildcard bits below the mask's lowest set bit. These bits vary within a range.
    pub fn free_below(&self) -> u32 {
        self.mask_bits().trailing_zeros().min(MAC_BITS)
    }

    pub fn address_bits(&self) -> u64 {
        bits(self.address)
    }

    pub fn mask_bits(&self) -> u64 {
        bits(self.mask)
    }
}

/// Converts a MAC address to a big-endian integer.
fn bits([a, b, c, d, e, f]: [u8; 6]) -> u64 {
    u64::from_be_bytes([0, 0, a, b, c, d, e, f])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks_expand_to_address_ranges() {
        let spans = |address, mask| MacMatch { address, mask }.spans().collect::<Vec<_>>();
        assert_eq!(spans([2, 0, 0, 0, 0, 1], [0xff; 6]), [(0x0200_0000_0001, 0x0200_0000_0001)]);
        let vendor = spans([2, 0, 0x5e, 0, 0, 0], [0xff, 0xff, 0xff, 0, 0, 0]);
        assert_eq!(vendor, [(0x0200_5e00_0000, 0x0200_5eff_ffff)]);
        let groups = spans([1, 0, 0, 0, 0, 0], [1, 0, 0, 0, 0, 0]);
        assert_eq!(groups.len(), 128);
        assert_eq!(groups[1], (0x0300_0000_0000, 0x03ff_ffff_ffff));
        assert_eq!(groups[127], (0xff00_0000_0000, 0xffff_ffff_ffff));
    }
}
