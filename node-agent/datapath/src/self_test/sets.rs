//! Finds the address sets that contain an address by querying the sets themselves.

use std::net::IpAddr;
use std::sync::Arc;

use crate::sets::KernelSet;

/// The plan's sets, in the order of their bits.
pub struct Sets(pub Vec<Arc<KernelSet>>);

impl Sets {
    /// Returns a bit for each set that contains the address.
    pub fn of(&self, address: IpAddr) -> u32 {
        let sets = self.0.iter().enumerate();
        sets.filter(|(_, set)| set.contents().contains(address)).map(|(bit, _)| 1 << bit).sum()
    }

    /// Yields one address from each set in `wanted` that has addresses of this family.
    pub fn members(&self, wanted: u32, is_v4: bool) -> impl Iterator<Item = IpAddr> {
        let wanted_sets = self.0.iter().enumerate().filter(move |(bit, _)| wanted >> bit & 1 == 1);
        wanted_sets.filter_map(move |(_, set)| {
            if is_v4 {
                set.contents().v4().first().map(|net| net.network().into())
            } else {
                set.contents().v6().first().map(|net| net.network().into())
            }
        })
    }
}
