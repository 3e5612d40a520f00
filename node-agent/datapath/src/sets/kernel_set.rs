//! Creates and audits the maps of one address set.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use sluice_abi::{MapShape, SET_BLOCKS, SET_FRONT, SET_FRONT_MAP, SET_LARGE_FRONT, SET_LARGE_FRONT_MAP};
use sluice_address_set::AddressSet;
use sluice_plan::Hash;

use super::blocks::Blocks;
use super::layout::Layout;
use crate::error::{Context, Result};
use crate::exempt_networks::ExemptNetworks;

/// An address set in the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetOutcome {
    /// The hash of the set's contents.
    pub hash: Hash,
    /// The kernel memory of the set's maps.
    pub kernel_bytes: u64,
}

/// The kernel maps of a set, which may not be installed yet.
#[derive(Debug)]
pub struct KernelSet {
    hash: Hash,
    contents: AddressSet,
    /// The addresses that the node has removed from the hashed contents, because their entries have expired.
    expired: AddressSet,
    networks: OnceLock<ExemptNetworks>,
    /// IPv4, IPv6, the small and the large front of IPv4, and the front of IPv6. A family has at most one front.
    pub(super) maps: [Option<Blocks>; 5],
}

impl KernelSet {
    /// Creates the maps of a set and reads them back. `hash` is the hash of the contents.
    pub fn make(hash: Hash, contents: AddressSet) -> Result<KernelSet> {
        let make = |(layout, shape): (Option<Layout>, MapShape)| {
            let made = layout.map(|layout| Blocks::make(&layout, shape)).transpose();
            made.context(|| format!("creating a set of {} prefixes in the kernel", contents.len()))
        };
        let [v4, v6, front, large_front, front_v6] = layouts(&contents).map(make);
        Ok(KernelSet {
            hash,
            maps: [v4?, v6?, front?, large_front?, front_v6?],
            contents,
            expired: AddressSet::default(),
            networks: OnceLock::new(),
        })
    }

    /// Like [`KernelSet::make`], without the expired addresses.
    pub fn make_without(hash: Hash, contents: AddressSet, expired: AddressSet) -> Result<KernelSet> {
        let remaining = if expired.is_empty() { contents } else { contents.without(&expired) };
        Ok(KernelSet { expired, ..KernelSet::make(hash, remaining)? })
    }

    pub fn expired(&self) -> &AddressSet {
        &self.expired
    }

    pub fn hash(&self) -> Hash {
        self.hash
    }

    pub fn contents(&self) -> &AddressSet {
        &self.contents
    }

    pub(crate) fn networks(&self) -> &ExemptNetworks {
        self.networks.get_or_init(|| ExemptNetworks::of(self.contents.iter()))
    }

    /// Returns the kernel memory of the set's maps.
    pub fn bytes(&self) -> u64 {
        self.maps.iter().flatten().map(Blocks::bytes).sum()
    }

    /// Compares its maps with its contents, byte by byte.
    pub(crate) fn is_intact(&self) -> Result<bool> {
        for (blocks, (layout, _)) in self.maps.iter().zip(layouts(&self.contents)) {
            let holds = match (blocks, layout) {
                (Some(blocks), Some(layout)) => blocks.holds(&layout),
                (blocks, layout) => Ok(blocks.is_none() && layout.is_none()),
            };
            if !holds.context(|| format!("reading a set of {} prefixes", self.contents.len()))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(crate) fn outcome(&self) -> SetOutcome {
        SetOutcome { hash: self.hash, kernel_bytes: self.bytes() }
    }
}

/// Returns the contents and the shape of each map in [`KernelSet::maps`].
fn layouts(contents: &AddressSet) -> [(Option<Layout>, MapShape<'static>); 5] {
    let v4 = Layout::v4(contents.v4());
    let front = v4.as_ref().and_then(|layout| layout.front(SET_FRONT));
    let large_front = match &v4 {
        Some(layout) if front.is_none() => layout.front(SET_LARGE_FRONT),
        _ => None,
    };
    let v6 = Layout::v6(contents.v6());
    let front_v6 = v6.as_ref().and_then(|layout| layout.front(SET_FRONT));
    [
        (v4, SET_BLOCKS),
        (v6, SET_BLOCKS),
        (front, SET_FRONT_MAP),
        (large_front, SET_LARGE_FRONT_MAP),
        (front_v6, SET_FRONT_MAP),
    ]
}

#[cfg(test)]
impl KernelSet {
    /// Creates a set whose maps are not frozen.
    pub(crate) fn make_open(hash: Hash, contents: AddressSet) -> std::io::Result<KernelSet> {
        let make = |(layout, shape): (Option<Layout>, _)| {
            layout.map(|layout| Blocks::make_open(&layout, shape)).transpose()
        };
        let [v4, v6, front, large_front, front_v6] = layouts(&contents).map(make);
        Ok(KernelSet {
            hash,
            contents,
            expired: AddressSet::default(),
            networks: OnceLock::new(),
            maps: [v4?, v6?, front?, large_front?, front_v6?],
        })
    }

    /// Empties the first block.
    pub(crate) fn alter(&self) -> std::io::Result<()> {
        let blocks = self.maps[0].as_ref().expect("a set of IPv4 addresses");
        crate::bpf::update(blocks.fd(), &0u32.to_ne_bytes(), &[0; sluice_abi::SET_BLOCK])
    }
}

/// Sets by their names in plans.
pub type KernelSets = BTreeMap<String, Arc<KernelSet>>;
