//! Loads this node's address sets into the kernel and replaces them atomically.
//!
//! Each set has its own maps, which are filled completely and then installed in the set's slot with one update. A lookup
//! therefore sees either the old set or the new one, and changing a set loads no program.

mod blocks;
mod layout;
mod parts;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::Arc;

use sluice_abi::{SET_PLACES, set_place};
use sluice_address_set::AddressSet;
use sluice_plan::{Hash, NodePlan};

use crate::bpf;
use crate::error::{Context, Error, Result};
use crate::slots::{SlotKey, SlotTable};
use blocks::Blocks;
use layout::Layout;

/// An address set in the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetOutcome {
    /// Names its contents.
    pub hash: Hash,
    /// What it takes up in the kernel.
    pub kernel_bytes: u64,
}

/// A set in the kernel, whether anybody looks it up yet or not.
#[derive(Debug)]
pub struct KernelSet {
    hash: Hash,
    contents: AddressSet,
    v4: Option<Blocks>,
    v6: Option<Blocks>,
}

impl KernelSet {
    /// Makes the maps of a set and reads them back. `hash` names the contents.
    pub fn make(hash: Hash, contents: AddressSet) -> Result<KernelSet> {
        let make = |layout: Option<Layout>| layout.as_ref().map(Blocks::make).transpose();
        let failed = || format!("creating a set of {} prefixes in the kernel", contents.len());
        let v4 = make(Layout::v4(contents.v4())).context(failed)?;
        let v6 = make(Layout::v6(contents.v6())).context(failed)?;
        Ok(KernelSet { hash, contents, v4, v6 })
    }

    pub fn hash(&self) -> Hash {
        self.hash
    }

    pub fn contents(&self) -> &AddressSet {
        &self.contents
    }

    /// What its maps take up.
    pub fn bytes(&self) -> u64 {
        self.families().into_iter().flatten().map(Blocks::bytes).sum()
    }

    /// Whether its maps hold what its contents say, byte by byte.
    pub(crate) fn is_intact(&self) -> Result<bool> {
        let read = || format!("reading a set of {} prefixes", self.contents.len());
        let holds = |blocks: &Option<Blocks>, layout: Option<Layout>| match (blocks, layout) {
            (Some(blocks), Some(layout)) => blocks.holds(&layout),
            (blocks, layout) => Ok(blocks.is_none() && layout.is_none()),
        };
        Ok(holds(&self.v4, Layout::v4(self.contents.v4())).context(read)?
            && holds(&self.v6, Layout::v6(self.contents.v6())).context(read)?)
    }

    pub(crate) fn outcome(&self) -> SetOutcome {
        SetOutcome { hash: self.hash, kernel_bytes: self.bytes() }
    }

    fn families(&self) -> [Option<&Blocks>; 2] {
        [self.v4.as_ref(), self.v6.as_ref()]
    }
}

#[cfg(test)]
impl KernelSet {
    /// A set of IPv4 addresses whose map is not frozen.
    pub(crate) fn make_open(hash: Hash, contents: AddressSet) -> io::Result<KernelSet> {
        let v4 = Layout::v4(contents.v4()).as_ref().map(Blocks::make_open).transpose()?;
        Ok(KernelSet { hash, contents, v4, v6: None })
    }

    /// Empties the first block.
    pub(crate) fn alter(&self) -> io::Result<()> {
        let blocks = self.v4.as_ref().expect("a set of IPv4 addresses");
        bpf::update(blocks.fd(), &0u32.to_ne_bytes(), &[0; sluice_abi::SET_BLOCK])
    }
}

/// Sets by their names in plans.
pub type KernelSets = BTreeMap<String, Arc<KernelSet>>;

/// Those of a plan; their order is that of the bits.
pub(crate) fn of_plan(plan: &NodePlan, sets: &KernelSets) -> Result<KernelSets> {
    let find = |name: &String| {
        let set = sets.get(name).cloned().ok_or_else(|| Error::SetMissing { name: name.clone() })?;
        Ok((name.clone(), set))
    };
    plan.sets.iter().map(find).collect()
}

/// Whose place is whose.
pub(crate) fn key(name: &str) -> SlotKey {
    SlotKey { policy: String::new(), name: name.to_owned() }
}

/// The map of all sets.
pub(crate) struct SetSlots<'a>(pub BorrowedFd<'a>);

impl SetSlots<'_> {
    /// Puts each set at its place, all of them by one call but for families that became empty. Returns once no program looks into what was there before.
    pub fn put(&self, sets: &KernelSets, places: &SlotTable) -> Result<()> {
        let (mut keys, mut values) = (Vec::new(), Vec::new());
        for (_, index, blocks) in elements(sets, places) {
            match blocks {
                Some(blocks) if self.id_at(index)? != Some(blocks.id()) => {
                    keys.push(index);
                    values.push(blocks.fd().as_raw_fd() as u32);
                }
                None if self.id_at(index)?.is_some() => self.clear(index)?,
                _ => {}
            }
        }
        let (keys, values): (&[u8], &[u8]) = (bytemuck::cast_slice(&keys), bytemuck::cast_slice(&values));
        let count = (keys.len() / size_of::<u32>()) as u32;
        bpf::update_batch(self.0, keys, values, count).context(|| "installing sets in their slots".into())
    }

    /// The first set that is not at its place.
    pub fn lost<'a>(&self, sets: &'a KernelSets, places: &SlotTable) -> Result<Option<&'a str>> {
        for (name, index, blocks) in elements(sets, places) {
            if self.id_at(index)? != blocks.map(Blocks::id) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Empties the places that are nobody's.
    pub fn keep(&self, places: &SlotTable) -> Result<()> {
        for index in free(places).flat_map(|place| [set_place(place, false), set_place(place, true)]) {
            if self.id_at(index)?.is_some() {
                self.clear(index)?;
            }
        }
        Ok(())
    }

    /// Gives an owner to each place that has a set and is nobody's: a program that goes on looks there.
    pub fn claim(&self, places: &mut SlotTable) -> Result<()> {
        for place in free(places) {
            let found = [self.id_at(set_place(place, false))?, self.id_at(set_place(place, true))?];
            if found != [None; 2] {
                places.claim(key(&format!("place {place}")), place);
            }
        }
        Ok(())
    }

    fn clear(&self, index: u32) -> Result<()> {
        match bpf::delete(self.0, &index.to_ne_bytes()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(error).context(|| "clearing the slot of a set".into())
            }
            _ => Ok(()),
        }
    }

    fn id_at(&self, index: u32) -> Result<Option<u32>> {
        let mut id = [0; 4];
        match bpf::lookup(self.0, &index.to_ne_bytes(), &mut id) {
            Ok(()) => Ok(Some(u32::from_ne_bytes(id))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).context(|| "looking up the set in a slot".into()),
        }
    }
}

fn free(places: &SlotTable) -> impl Iterator<Item = u32> + use<> {
    let owned: BTreeSet<u32> = places.taken().collect();
    (0..SET_PLACES).filter(move |place| !owned.contains(place))
}

/// What belongs at each element of the sets' places, with the set's name.
fn elements<'a>(
    sets: &'a KernelSets,
    places: &SlotTable,
) -> impl Iterator<Item = (&'a str, u32, Option<&'a Blocks>)> {
    let placed = sets.iter().filter_map(|(name, set)| Some((name.as_str(), places.get(&key(name))?, set)));
    placed.flat_map(|(name, place, set)| {
        let [v4, v6] = set.families();
        [(name, set_place(place, false), v4), (name, set_place(place, true), v6)]
    })
}
