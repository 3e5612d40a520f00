//! A database of address ranges with their countries and autonomous systems.

mod builder;
mod span;

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_address_set::{AddressSet, MAX_PREFIXES};
use sluice_policy::Origin;

use crate::selection::Selection;
pub(crate) use builder::Builder;
pub use builder::{MAX_DATABASE_ORIGINS, MAX_DATABASE_RANGES};
use span::Spans;

/// The code that registries and DB-IP write for an unknown country.
const UNKNOWN_COUNTRY: &str = "ZZ";

/// Maps addresses to their origins. Where the ranges of its file overlap, the innermost one decides.
#[derive(Default, PartialEq, Eq)]
pub struct Database {
    v4: Spans,
    v6: Spans,
    /// Each origin, with the number of its entries in the file.
    origins: Vec<(Origin, u64)>,
    pub(crate) countries: BTreeSet<String>,
    pub(crate) asns: BTreeSet<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("selects more than {MAX_PREFIXES} prefixes: choose fewer countries or AS numbers in one set")]
pub struct SelectionTooLarge;

impl Database {
    pub(crate) fn has_as_names(&self) -> bool {
        self.origins.iter().any(|(origin, _)| origin.as_name.is_some())
    }

    pub fn is_empty(&self) -> bool {
        self.origins.is_empty()
    }

    /// Returns the selected addresses, and their number of entries in the file. For a lookup, all entries count.
    pub(crate) fn select(&self, selection: &Selection) -> Result<(AddressSet, u64), SelectionTooLarge> {
        if selection.lookup_only {
            return Ok((AddressSet::default(), self.origins.iter().map(|(_, entries)| entries).sum()));
        }
        let is_selected: Vec<bool> =
            self.origins.iter().map(|(origin, _)| selection.includes(origin)).collect();
        let selected = self.origins.iter().zip(&is_selected).filter(|(_, is_selected)| **is_selected);
        let entries = selected.map(|((_, entries), _)| entries).sum();
        let selected_prefixes = |spans: &Spans, is_ipv4| {
            spans.selected(&is_selected).into_iter().flat_map(move |span| span.prefixes(is_ipv4))
        };
        let prefixes: Vec<IpNet> = selected_prefixes(&self.v4, true)
            .chain(selected_prefixes(&self.v6, false))
            .take(MAX_PREFIXES + 1)
            .collect();
        if prefixes.len() > MAX_PREFIXES {
            return Err(SelectionTooLarge);
        }
        Ok((AddressSet::collect(prefixes), entries))
    }

    /// Returns the selected prefix that contains the address, with the country code or AS number that selects it.
    pub fn listing(&self, address: IpAddr, selection: &Selection) -> Option<(IpNet, String)> {
        let (spans, bits) = self.family(address);
        let origin = |span: &span::Span| &self.origins[span.origin as usize].0;
        let span = spans.all_at(bits).find(|span| selection.includes(origin(span)))?;
        let prefix = span.prefixes(address.is_ipv4()).find(|net| net.contains(&address))?;
        Some((prefix, selection.reason(origin(span))))
    }

    fn origin(&self, address: IpAddr) -> Option<&Origin> {
        let (spans, bits) = self.family(address);
        spans.at(bits).map(|span| &self.origins[span.origin as usize].0)
    }

    fn family(&self, address: IpAddr) -> (&Spans, u128) {
        match address {
            IpAddr::V4(address) => (&self.v4, address.to_bits().into()),
            IpAddr::V6(address) => (&self.v6, address.to_bits()),
        }
    }
}

/// Takes the country and the autonomous system each from the first database that knows it.
pub fn origin_of<'a>(address: IpAddr, databases: impl IntoIterator<Item = &'a Database>) -> Origin {
    let mut origin = Origin::default();
    for other in databases.into_iter().filter_map(|database| database.origin(address)) {
        origin = origin.or(other);
        if origin.country.as_deref() == Some(UNKNOWN_COUNTRY) {
            origin.country = None;
        }
    }
    origin
}

/// Omits the ranges, of which there may be millions.
impl std::fmt::Debug for Database {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Database of {} countries and {} AS numbers", self.countries.len(), self.asns.len())
    }
}
