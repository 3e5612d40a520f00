//! Collects the prefixes of a list without merging them.

use std::collections::HashMap;

use ipnet::IpNet;

use super::entry::Entry;

/// The prefixes of a list in their order.
#[derive(Default)]
pub(super) struct Unmerged {
    prefixes: Vec<IpNet>,
    /// For each address, the number of times that it was only an end of a wider entry.
    ends: HashMap<IpNet, usize>,
}

impl Unmerged {
    pub fn push(&mut self, net: IpNet) {
        let is_address = net.prefix_len() == net.max_prefix_len();
        self.prefixes.push(if is_address { net.addr().to_canonical().into() } else { net.trunc() });
    }

    /// Removes the addresses that were read before they turned out to be parts of `whole`.
    pub fn remove_ends(&mut self, whole: Entry) {
        let (first, last) = whole.ends();
        *self.ends.entry(first.into()).or_default() += 1;
        if matches!(whole, Entry::Range(_)) {
            *self.ends.entry(last.into()).or_default() += 1;
        }
    }

    pub fn finish(mut self) -> Vec<IpNet> {
        self.prefixes.retain(|net| {
            let Some(count @ 1..) = self.ends.get_mut(net) else { return true };
            *count -= 1;
            false
        });
        self.prefixes
    }
}
