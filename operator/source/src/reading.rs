//! The settings with which a set reads its files and ConfigMaps.

use sluice_crds::XdpAddressSetSpec;
use sluice_policy::ListRef;

/// Sets with equal settings share the contents of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reading {
    pub columns: Vec<String>,
    pub is_database: bool,
}

impl Reading {
    pub fn of(set: &XdpAddressSetSpec) -> Reading {
        Reading { columns: set.column_names(), is_database: set.reads_databases() }
    }

    /// Returns the key under which the set looks for the list's contents.
    pub fn key(&self, list: ListRef) -> ListRef {
        list.with_columns(&self.columns).read_as_database(self.is_database)
    }
}
