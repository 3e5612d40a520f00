//! A driver in memory, with the restrictions of real drivers.

use std::collections::BTreeMap;
use std::io;

use crate::ntuple::driver::{ANY_LOCATION, Driver, Feature, Table};
use crate::ntuple::filter::Filter;

const FLOW_EXT: u32 = 0x8000_0000;

/// A NIC with eight queues that rejects address masks and repeated matches.
#[derive(Clone, Debug)]
pub struct Fake {
    /// With the name `i40e`, it reports masks as that driver does.
    pub name: &'static str,
    pub filters: BTreeMap<u32, Filter>,
    pub size: u32,
    pub driver_chooses: bool,
    pub ntuple: Feature,
    /// Counts attempts to insert or remove.
    pub writes: usize,
    /// The values of `writes` at which an attempt fails.
    pub failing_writes: Vec<usize>,
}

impl Fake {
    pub fn new(size: u32, driver_chooses: bool) -> Fake {
        let (filters, failing_writes) = Default::default();
        Fake { name: "fake", filters, size, driver_chooses, ntuple: Feature::On, writes: 0, failing_writes }
    }

    fn write(&mut self) -> io::Result<()> {
        self.writes += 1;
        require(!self.failing_writes.contains(&self.writes), libc::EIO)
    }
}

fn require(condition: bool, code: i32) -> io::Result<()> {
    if condition { Ok(()) } else { Err(io::Error::from_raw_os_error(code)) }
}

/// Follows `i40e_get_ethtool_fdir_entry` of Linux 6.12. Its flags for IPv4 and IPv6 addresses overlap, so it sets the masks of both.
fn misplace_masks(filter: &mut Filter) {
    let width = if filter.flow_type & !FLOW_EXT > 4 { 16 } else { 4 };
    // The offset of `m_u` in `struct ethtool_rx_flow_spec`.
    let masks = &mut bytemuck::bytes_of_mut(filter)[76..][..52];
    let [source, destination, source_port, destination_port] =
        [0, width, 2 * width, 2 * width + 2].map(|offset| masks[offset] != 0);
    masks.fill(0);
    for (is_set, range) in [
        (source, 0..16),
        (destination, 16..32),
        (destination, 4..8),
        (source_port, 8..10),
        (destination_port, 10..12),
    ] {
        if is_set {
            masks[range].fill(0xff);
        }
    }
}

impl Driver for Fake {
    fn name(&self) -> io::Result<String> {
        Ok(self.name.into())
    }

    fn ntuple(&self) -> io::Result<Feature> {
        Ok(self.ntuple)
    }

    fn queues(&self) -> io::Result<u64> {
        Ok(8)
    }

    fn table(&self) -> io::Result<Table> {
        require(self.ntuple != Feature::Unavailable, libc::EOPNOTSUPP)?;
        Ok(Table {
            size: self.size,
            driver_chooses: self.driver_chooses,
            used: self.filters.keys().copied().collect(),
        })
    }

    fn read(&self, location: u32) -> io::Result<Filter> {
        let mut filter = self.filters.get(&location).ok_or(io::ErrorKind::NotFound)?.at(location);
        filter.flow_type |= FLOW_EXT;
        if self.name == "i40e" {
            misplace_masks(&mut filter);
        }
        Ok(filter)
    }

    fn insert(&mut self, filter: Filter) -> io::Result<u32> {
        self.write()?;
        require(self.ntuple == Feature::On, libc::EOPNOTSUPP)?;
        require(!filter.has_partial_mask(), libc::EINVAL)?;
        require(!self.filters.values().any(|found| found.has_same_match(&filter)), libc::EEXIST)?;
        let location = if self.driver_chooses {
            require(filter.location == ANY_LOCATION, libc::EINVAL)?;
            let mut locations = (0..self.size).map(|offset| (offset + self.writes as u32) % self.size);
            let free = locations.find(|location| !self.filters.contains_key(location));
            free.ok_or_else(|| io::Error::from_raw_os_error(libc::ENOSPC))?
        } else {
            require(filter.location < self.size, libc::EINVAL)?;
            filter.location
        };
        self.filters.insert(location, filter.at(0));
        Ok(location)
    }

    fn remove(&mut self, location: u32) -> io::Result<()> {
        self.write()?;
        require(self.filters.remove(&location).is_some(), libc::ENOENT)
    }
}
