//! A ring in its stored form.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The backend of each slot of one virtual address and port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ring {
    /// The backends that own at least one slot, sorted.
    backends: Vec<IpAddr>,
    /// Each slot's index into `backends`. Empty if no backend accepts connections.
    slots: Vec<u16>,
    /// Number of slots, a power of two.
    size: u32,
}

impl Ring {
    /// `owners` has a backend for every slot, or for none.
    pub(crate) fn new(owners: &[Option<IpAddr>]) -> Ring {
        let backends: Vec<IpAddr> =
            owners.iter().flatten().copied().collect::<BTreeSet<_>>().into_iter().collect();
        let index = |address: &IpAddr| {
            let position =
                backends.binary_search(address).expect("the backends were collected from the owners");
            u16::try_from(position).expect("a balancer has at most 4096 backends")
        };
        let slots = owners.iter().flatten().map(index).collect();
        let size = u32::try_from(owners.len()).expect("a ring has at most 131072 slots");
        Ring { backends, slots, size }
    }

    /// Number of slots, a power of two.
    pub fn len(&self) -> usize {
        self.size as usize
    }

    /// Whether the ring has no backend.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Backends that hold a slot, sorted.
    pub fn backends(&self) -> &[IpAddr] {
        &self.backends
    }

    pub fn owner(&self, slot: usize) -> Option<IpAddr> {
        self.slots.get(slot).map(|&index| self.backends[usize::from(index)])
    }

    /// Returns each slot's position in [`Ring::backends`]. An empty ring has none.
    pub fn positions(&self) -> &[u16] {
        &self.slots
    }

    /// Returns the number of slots of each backend.
    pub(crate) fn counts(&self) -> BTreeMap<IpAddr, u64> {
        let mut counts = vec![0; self.backends.len()];
        for &position in &self.slots {
            counts[usize::from(position)] += 1;
        }
        self.backends.iter().copied().zip(counts).collect()
    }

    /// The backend of each slot in order.
    pub fn owners(&self) -> impl Iterator<Item = Option<IpAddr>> + '_ {
        (0..self.len()).map(|slot| self.owner(slot))
    }
}
