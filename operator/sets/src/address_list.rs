//! The contents of an address list.

use std::borrow::Cow;
use std::sync::Arc;

use sluice_address_set::{AddressSet, Timetable};

use crate::database::{Database, SelectionTooLarge};
use crate::error::ListError;
use crate::selection::Selection;

/// The addresses of one file, ConfigMap or download.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressList {
    pub addresses: AddressSet,
    /// The expiry times of some of the `addresses`. Only a download has any.
    pub timetable: Timetable,
    /// The prefixes as they were listed. Only [`crate::read_unmerged`] collects them.
    pub unmerged: Vec<ipnet::IpNet>,
    /// The number of addresses, prefixes and ranges that were listed.
    pub entries: u64,
    /// The number of prefixes that had host bits set, which were cleared.
    pub normalised: u64,
    /// The number of invalid lines that a feed's `maxInvalidLines` allowed.
    pub skipped: u64,
    /// Describes the parts of the list that have no effect.
    pub warnings: Vec<String>,
    /// Ranges with their countries and AS numbers. They are not among `addresses` until [`Self::select`] has chosen.
    pub databases: Vec<Arc<Database>>,
    /// The codes that [`Self::select`] did not find, such as `UK` or `AS64500`.
    pub absent: Vec<String>,
}

/// The last good version of a list, and the error of the newest version if that is broken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListState {
    pub good: Option<Arc<AddressList>>,
    pub fault: Option<String>,
    /// For a feed, the time of the last successful request, in Unix milliseconds.
    pub fetched: Option<i64>,
}

impl AddressList {
    /// Combines several lists, such as the values of a ConfigMap.
    pub fn union<'a>(lists: impl Iterator<Item = &'a AddressList> + Clone) -> AddressList {
        AddressList {
            addresses: AddressSet::collect(lists.clone().flat_map(|list| list.addresses.iter())),
            entries: lists.clone().map(|list| list.entries).sum(),
            normalised: lists.clone().map(|list| list.normalised).sum(),
            skipped: lists.clone().map(|list| list.skipped).sum(),
            warnings: lists.clone().flat_map(|list| list.warnings.clone()).collect(),
            databases: lists.flat_map(|list| list.databases.clone()).collect(),
            ..AddressList::default()
        }
    }

    /// Returns the addresses that have not expired at `now`, in Unix milliseconds.
    pub fn addresses_at(&self, now: i64) -> Cow<'_, AddressSet> {
        let expired = self.timetable.expired(now);
        if expired.is_empty() {
            Cow::Borrowed(&self.addresses)
        } else {
            Cow::Owned(self.addresses.without(&expired))
        }
    }

    /// Adds the selected ranges of the databases to the addresses.
    ///
    /// # Errors
    /// They need more prefixes than a set can have.
    pub fn select(mut self, selection: &Selection) -> Result<AddressList, SelectionTooLarge> {
        for database in &self.databases {
            let (addresses, entries) = database.select(selection)?;
            self.addresses = self.addresses.union(&addresses);
            self.entries += entries;
        }
        self.absent = self.absent_codes(selection);
        Ok(self)
    }

    /// Checks that the list and the selection fit together.
    ///
    /// # Errors
    /// The list would add addresses that the set has not selected, or it lacks the kind of code that the set selects.
    pub fn check_selection(&self, selection: &Selection) -> Result<(), ListError> {
        if selection.is_empty() {
            return if self.has_several_origins() { Err(ListError::NothingSelected) } else { Ok(()) };
        }
        let has_entries_without_origin = self.entries > 0;
        if has_entries_without_origin {
            return Err(ListError::NoOrigins);
        }
        if selection.lookup_only {
            return Ok(());
        }

        let selects_countries = !selection.countries.is_empty();
        let selects_asns = !selection.asns.is_empty();
        for database in self.databases.iter().filter(|database| !database.is_empty()) {
            if selects_countries && !selects_asns && database.countries.is_empty() {
                return Err(ListError::WrongDatabase("country codes", "countries"));
            }
            if selects_asns && !selects_countries && database.asns.is_empty() {
                return Err(ListError::WrongDatabase("AS numbers", "asns"));
            }
        }
        Ok(())
    }

    /// Whether the databases together have more than one country or more than one AS number.
    fn has_several_origins(&self) -> bool {
        let countries = self.databases.iter().flat_map(|database| &database.countries);
        let asns = self.databases.iter().flat_map(|database| &database.asns);
        has_different_values(countries) || has_different_values(asns)
    }

    /// Returns the selected codes, such as `NL` and `AS64500`, that none of the list's databases has.
    pub(crate) fn absent_codes(&self, selection: &Selection) -> Vec<String> {
        let databases = || self.databases.iter();
        let countries = selection
            .countries
            .iter()
            .filter(|code| !databases().any(|database| database.countries.contains(*code)));
        let asns =
            selection.asns.iter().filter(|asn| !databases().any(|database| database.asns.contains(*asn)));
        countries.cloned().chain(asns.map(|asn| format!("AS{asn}"))).collect()
    }
}

fn has_different_values<T: PartialEq>(mut values: impl Iterator<Item = T>) -> bool {
    let Some(first) = values.next() else { return false };
    values.any(|value| value != first)
}

impl From<Database> for AddressList {
    fn from(database: Database) -> AddressList {
        AddressList { databases: vec![Arc::new(database)], ..AddressList::default() }
    }
}
