//! Remembers which slots of a map of maps may be filled, so that freeing them needs no scan.
//!
//! Linux 6.1 waits for running programs after each lookup in such a map. A scan of the empty slots takes seconds there.

use std::collections::BTreeSet;

#[derive(Debug)]
pub struct FilledSlots(BTreeSet<u32>);

impl FilledSlots {
    pub fn new(slots: impl IntoIterator<Item = u32>) -> FilledSlots {
        FilledSlots(slots.into_iter().collect())
    }

    /// Call it before writing to the slots, because a failed write may fill some of them.
    pub fn add(&mut self, slots: impl IntoIterator<Item = u32>) {
        self.0.extend(slots);
    }

    /// Calls `clear` for each slot that is not in `owned`. After an error, the next call tries that slot again.
    pub fn clear_unowned<E>(
        &mut self,
        owned: impl IntoIterator<Item = u32>,
        mut clear: impl FnMut(u32) -> Result<(), E>,
    ) -> Result<(), E> {
        let owned: BTreeSet<u32> = owned.into_iter().collect();
        let unowned = &self.0 - &owned;
        for slot in unowned {
            clear(slot)?;
            self.0.remove(&slot);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freed_slot_is_visited_only_until_it_is_cleared() {
        let mut filled = FilledSlots::new([1]);
        filled.add([5, 9]);
        assert_eq!(filled.clear_unowned([5], |slot| if slot == 9 { Err(slot) } else { Ok(()) }), Err(9));
        assert_eq!(filled.clear_unowned([5], Err), Err(9));
        assert_eq!(filled.clear_unowned([5, 9], Err), Ok(()));
    }
}
