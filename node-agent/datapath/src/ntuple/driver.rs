//! The operations of a NIC driver that the reconciler needs.

use std::collections::BTreeSet;
use std::io;

use super::filter::Filter;

/// `RX_CLS_LOC_ANY`: the driver chooses the location.
pub(super) const ANY_LOCATION: u32 = u32::MAX;

/// The driver's table of filters.
#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    pub size: u32,
    /// Such a driver may reject every location except [`ANY_LOCATION`].
    pub driver_chooses: bool,
    pub used: BTreeSet<u32>,
}

/// The state of a feature in `ethtool -k`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feature {
    On,
    Off,
    /// Off, and it cannot be turned on.
    Unavailable,
}

pub(super) trait Driver {
    fn name(&self) -> io::Result<String>;
    fn ntuple(&self) -> io::Result<Feature>;
    fn queues(&self) -> io::Result<u64>;
    fn table(&self) -> io::Result<Table>;
    fn read(&self, location: u32) -> io::Result<Filter>;
    /// Replaces any filter at the filter's location. Returns the actual location.
    fn insert(&mut self, filter: Filter) -> io::Result<u32>;
    fn remove(&mut self, location: u32) -> io::Result<()>;
}
