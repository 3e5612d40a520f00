//! Finds the interfaces that got a filter later than they should have: at a boot, or after they were added. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use sluice_plan::PolicyRef;

/// For each version of a filter, the interfaces whose open connections are legitimate. The filter has admitted them, or they are
/// older than it.
#[derive(Debug, Default)]
pub struct LateInterfaces(BTreeMap<PolicyRef, BTreeSet<u32>>);

impl LateInterfaces {
    /// No connection is older than the filters that a boot restores.
    pub fn after_boot(filters: impl Iterator<Item = PolicyRef>) -> LateInterfaces {
        LateInterfaces(filters.map(|filter| (filter, BTreeSet::new())).collect())
    }

    /// Returns each late interface once. `running` has the interfaces of each filter, and `addressed` those that can have connections.
    pub fn take(
        &mut self,
        running: BTreeMap<PolicyRef, BTreeSet<u32>>,
        addressed: &BTreeSet<u32>,
    ) -> BTreeSet<u32> {
        let mut late = BTreeSet::new();
        let mut before = std::mem::take(&mut self.0);
        for (filter, mut interfaces) in running {
            match before.remove(&filter) {
                Some(legitimate) => {
                    late.extend(interfaces.difference(&legitimate));
                    interfaces.extend(legitimate.intersection(addressed));
                }
                None => interfaces.extend(addressed),
            }
            self.0.insert(filter, interfaces);
        }
        late
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(late: &mut LateInterfaces, running: &[u32], addressed: &[u32]) -> Vec<u32> {
        let running = [(PolicyRef::default(), running.iter().copied().collect())].into();
        late.take(running, &addressed.iter().copied().collect()).into_iter().collect()
    }

    #[test]
    fn only_an_interface_that_is_newer_than_the_filter_is_late() {
        let mut late = LateInterfaces::default();
        assert!(take(&mut late, &[2], &[2, 3]).is_empty());
        assert_eq!(take(&mut late, &[2, 3, 4], &[2, 3, 4]), [4]);
        assert!(take(&mut late, &[2, 3, 4], &[2, 3, 4]).is_empty());
    }

    #[test]
    fn after_a_boot_every_interface_is_late() {
        let mut late = LateInterfaces::after_boot([PolicyRef::default()].into_iter());
        assert_eq!(take(&mut late, &[2], &[2, 3]), [2]);
        assert_eq!(take(&mut late, &[2, 3], &[2, 3]), [3]);
    }
}
