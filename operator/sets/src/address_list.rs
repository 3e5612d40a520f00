//! The contents of an address list.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_address_set::AddressSet;

/// The addresses of one file, ConfigMap or download.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressList {
    pub addresses: AddressSet,
    /// The number of addresses, prefixes and ranges that were listed.
    pub entries: u64,
    /// The number of prefixes that had host bits set, which were cleared.
    pub normalised: u64,
    /// The number of invalid lines that a feed's `maxInvalidLines` allowed.
    pub skipped: u64,
    /// Describes the parts of the list that have no effect.
    pub warnings: Vec<String>,
    /// The records of an RIR delegation file, by country code. `addresses` is empty until [`Self::select`] has chosen.
    pub by_country: BTreeMap<String, AddressList>,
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
        let mut countries: BTreeMap<&String, Vec<&AddressList>> = BTreeMap::new();
        for (country, list) in lists.clone().flat_map(|list| &list.by_country) {
            countries.entry(country).or_default().push(list);
        }
        let of_country = |(country, lists): (&String, Vec<&AddressList>)| {
            (country.clone(), AddressList::join(lists.into_iter()))
        };
        AddressList {
            by_country: countries.into_iter().map(of_country).collect(),
            ..AddressList::join(lists)
        }
    }

    fn join<'a>(lists: impl Iterator<Item = &'a AddressList> + Clone) -> AddressList {
        AddressList {
            addresses: AddressSet::collect(lists.clone().flat_map(|list| list.addresses.iter())),
            entries: lists.clone().map(|list| list.entries).sum(),
            normalised: lists.clone().map(|list| list.normalised).sum(),
            skipped: lists.clone().map(|list| list.skipped).sum(),
            warnings: lists.flat_map(|list| list.warnings.clone()).collect(),
            by_country: BTreeMap::new(),
        }
    }

    /// Checks that the list and the set's `countries` fit together.
    ///
    /// # Errors
    /// The list would contribute addresses of countries that nobody asked for.
    pub fn check_countries(&self, countries: &[String]) -> Result<(), String> {
        let listed = self.by_country.len();
        if countries.is_empty() && listed > 1 {
            return Err(format!(
                "is an RIR delegation file with {listed} countries: choose some with spec.countries, as [NL, BE]"
            ));
        }
        if !countries.is_empty() && self.entries > 0 {
            return Err(
                "is not an RIR delegation file, so spec.countries cannot filter it: move it to another set \
                        and name that set in spec.sets"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Returns the list with the records of these countries as its addresses. No countries means all.
    #[must_use]
    pub fn select(&self, countries: &[String]) -> AddressList {
        let wanted =
            self.by_country.iter().filter(|(code, _)| countries.is_empty() || countries.contains(code));
        AddressList::join(wanted.map(|(_, list)| list).chain([self]))
    }
}
