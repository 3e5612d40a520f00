//! Installs address sets in the node's maps of maps. A set's index there is called its place.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use sluice_abi::{SET_PLACES, set_place};

use super::blocks::Blocks;
use super::kernel_set::KernelSets;
use crate::bpf;
use crate::error::{Context, Result};
use crate::slots::{SlotKey, SlotTable};

/// Returns the key that owns a set's place.
pub(crate) fn key(name: &str) -> SlotKey {
    SlotKey { policy: String::new(), name: name.to_owned() }
}

/// The maps of all sets and of their fronts.
pub(crate) struct SetSlots<'a> {
    pub blocks: BorrowedFd<'a>,
    pub fronts: BorrowedFd<'a>,
    pub large_fronts: BorrowedFd<'a>,
}

/// A map of maps and an index in it.
type Element<'a> = (BorrowedFd<'a>, u32);

impl<'a> SetSlots<'a> {
    /// Installs each set at its place. When it returns, no program reads the previous contents.
    ///
    /// A lookup takes its answer from either the front or the blocks, so it sees a whole set while the two differ.
    pub fn put(&self, sets: &KernelSets, places: &SlotTable) -> Result<()> {
        for outer in [self.blocks, self.fronts, self.large_fronts] {
            self.put_into(outer, sets, places).context(|| "installing sets in their slots".into())?;
        }
        Ok(())
    }

    /// Updates the sets' elements in one map of maps.
    fn put_into(&self, outer: BorrowedFd<'_>, sets: &KernelSets, places: &SlotTable) -> io::Result<()> {
        let mut keys = Vec::new();
        let mut values = Vec::new();
        for (_, (map, index), blocks) in self.wanted(sets, places) {
            if map.as_raw_fd() != outer.as_raw_fd() {
                continue;
            }
            let Some(blocks) = blocks else {
                bpf::remove_inner(outer, index)?;
                continue;
            };
            if bpf::inner_id(outer, index)? != Some(blocks.id()) {
                keys.push(index);
                values.push(blocks.fd().as_raw_fd());
            }
        }
        bpf::update_batch(
            outer,
            bytemuck::cast_slice(&keys),
            bytemuck::cast_slice(&values),
            keys.len() as u32,
        )
    }

    /// Returns the first set that is not at its place.
    pub fn lost<'s>(&self, sets: &'s KernelSets, places: &SlotTable) -> Result<Option<&'s str>> {
        for (name, element, blocks) in self.wanted(sets, places) {
            if id_at(element)? != blocks.map(Blocks::id) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    pub fn clear(&self, place: u32) -> Result<()> {
        self.elements(place)
            .into_iter()
            .try_for_each(|(map, index)| bpf::remove_inner(map, index))
            .context(|| "clearing the slot of a set".into())
    }

    /// Gives an owner to each free place that holds a set, because a running program may read it.
    pub fn claim(&self, places: &mut SlotTable) -> Result<()> {
        for place in free(places) {
            let map_ids: Vec<Option<u32>> =
                self.elements(place).into_iter().map(id_at).collect::<Result<_>>()?;
            if map_ids.iter().any(Option::is_some) {
                places.claim(key(&format!("place {place}")), place);
            }
        }
        Ok(())
    }

    /// Returns the elements of a place, in the order of a set's maps.
    fn elements(&self, place: u32) -> [Element<'a>; 5] {
        let v4 = set_place(place, false);
        let v6 = set_place(place, true);
        [(self.blocks, v4), (self.blocks, v6), (self.fronts, v4), (self.large_fronts, v4), (self.fronts, v6)]
    }

    /// Yields each element of the sets' places with the set's name and the map that belongs there.
    fn wanted<'s>(
        &self,
        sets: &'s KernelSets,
        places: &SlotTable,
    ) -> impl Iterator<Item = (&'s str, Element<'a>, Option<&'s Blocks>)> {
        let placed =
            sets.iter().filter_map(|(name, set)| Some((name.as_str(), places.get(&key(name))?, set)));
        placed.flat_map(|(name, place, set)| {
            self.elements(place)
                .into_iter()
                .zip(&set.maps)
                .map(move |(element, map)| (name, element, map.as_ref()))
        })
    }
}

fn id_at((map, index): Element<'_>) -> Result<Option<u32>> {
    bpf::inner_id(map, index).context(|| "looking up the set in a slot".into())
}

/// Yields the places that have no owner.
fn free(places: &SlotTable) -> impl Iterator<Item = u32> + use<> {
    let owned: BTreeSet<u32> = places.taken().collect();
    (0..SET_PLACES).filter(move |place| !owned.contains(place))
}
