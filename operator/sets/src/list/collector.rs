//! Collects the entries of a list.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use sluice_address_set::{AddressSet, MAX_PREFIXES};

use super::entry::Entry;
use super::error::ListError;
use crate::address_list::AddressList;

/// Limits memory use: one short line with an IPv6 range can stand for 254 prefixes.
const MAX_PREFIXES_OF_RANGES: usize = 2 * MAX_PREFIXES;

#[derive(Default)]
pub struct Collector {
    v4: Vec<Ipv4Net>,
    v6: Vec<Ipv6Net>,
    entries: u64,
    normalised: u64,
    prefixes_of_ranges: usize,
}

impl Collector {
    pub fn entries(&self) -> u64 {
        self.entries
    }

    pub fn add_prefix(&mut self, net: IpNet) {
        self.entries += 1;
        self.normalised += u64::from(net.trunc() != net);
        self.push(net);
    }

    /// Once the ranges exceed their limit, further ones are ignored and [`Collector::finish`] fails.
    pub fn add(&mut self, entry: Entry) {
        match entry {
            Entry::Address(address) => self.add_prefix(address.into()),
            Entry::Prefix(net) => self.add_prefix(net),
            Entry::Range(_) if self.prefixes_of_ranges > MAX_PREFIXES_OF_RANGES => {}
            Entry::Range(range) => {
                self.entries += 1;
                for net in range.prefixes() {
                    self.prefixes_of_ranges += 1;
                    self.push(net);
                }
            }
        }
    }

    fn push(&mut self, net: IpNet) {
        match net {
            IpNet::V4(net) => self.v4.push(net),
            IpNet::V6(net) => self.v6.push(net),
        }
    }

    pub fn finish(self) -> Result<AddressList, ListError> {
        let Collector { v4, v6, entries, normalised, prefixes_of_ranges } = self;
        if prefixes_of_ranges > MAX_PREFIXES_OF_RANGES {
            return Err(ListError::TooManyRanges { limit: MAX_PREFIXES_OF_RANGES });
        }
        let addresses = AddressSet::of_families(v4, v6);
        Ok(AddressList { addresses, entries, normalised, ..AddressList::default() })
    }
}
