//! The countries and AS numbers that a set selects from its databases.

use sluice_policy::{Feed, Origin, SetDefinition, short_list};

/// A warning names at most this many codes.
const MAX_NAMED: usize = 12;

/// Both lists are sorted. An empty selection takes everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    pub countries: Vec<String>,
    pub asns: Vec<u32>,
    /// Selects nothing.
    pub lookup_only: bool,
}

impl From<&SetDefinition> for Selection {
    fn from(set: &SetDefinition) -> Selection {
        Selection { countries: set.countries.clone(), asns: set.asns.clone(), lookup_only: set.lookup_only }
    }
}

impl From<&Feed> for Selection {
    fn from(feed: &Feed) -> Selection {
        Selection {
            countries: feed.countries.clone(),
            asns: feed.asns.clone(),
            lookup_only: feed.lookup_only,
        }
    }
}

impl Selection {
    pub fn is_empty(&self) -> bool {
        self.countries.is_empty() && self.asns.is_empty() && !self.lookup_only
    }

    pub(crate) fn includes(&self, origin: &Origin) -> bool {
        let has_country =
            origin.country.as_ref().is_some_and(|code| self.countries.binary_search(code).is_ok());
        self.is_empty() || has_country || self.has_asn(origin)
    }

    fn has_asn(&self, origin: &Origin) -> bool {
        origin.asn.is_some_and(|asn| self.asns.binary_search(&asn).is_ok())
    }

    /// Returns the code that selects an included origin.
    pub(crate) fn reason(&self, origin: &Origin) -> String {
        match origin.asn {
            Some(asn) if self.has_asn(origin) => format!("AS{asn}"),
            _ => origin.country.clone().unwrap_or_default(),
        }
    }
}

/// Describes selected codes that no list has.
pub(crate) fn describe_absent(codes: &[String]) -> String {
    let with_hint = |code: &String| match code.as_str() {
        "UK" => "UK (the United Kingdom is GB)".to_owned(),
        "EL" => "EL (Greece is GR)".to_owned(),
        _ => code.clone(),
    };
    format!("no address belongs to {}", short_list(codes.iter().map(with_hint), MAX_NAMED, ", "))
}
