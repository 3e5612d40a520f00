//! The country and the autonomous system of an address.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An address's entry in the user's databases. Stored mitigation records contain it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Origin {
    /// Two upper-case letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub country: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asn: Option<u32>,
    /// At most 64 printable characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_name: Option<String>,
}

impl Origin {
    pub fn is_empty(&self) -> bool {
        self.country.is_none() && self.asn.is_none()
    }

    /// Fills the unknown parts from another database.
    #[must_use]
    pub fn or(self, other: &Origin) -> Origin {
        let asn = self.asn.or(other.asn);
        // The other database's name is only valid for its own AS number.
        let other_name = if other.asn == asn { other.as_name.as_ref() } else { None };
        Origin {
            country: self.country.or_else(|| other.country.clone()),
            as_name: self.as_name.or_else(|| other_name.cloned()),
            asn,
        }
    }
}

/// Writes `NL, AS64500 Example`.
impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let system = self.asn.map(|asn| match &self.as_name {
            Some(name) => format!("AS{asn} {name}"),
            None => format!("AS{asn}"),
        });
        f.write_str(&self.country.iter().cloned().chain(system).collect::<Vec<_>>().join(", "))
    }
}

/// Parses `64500` or `AS64500`, in any case.
pub fn parse_asn(text: &str) -> Option<u32> {
    let has_prefix = text.get(..2).is_some_and(|start| start.eq_ignore_ascii_case("AS"));
    let digits = if has_prefix { &text[2..] } else { text };
    // `parse` would accept a sign.
    if digits.starts_with('+') {
        return None;
    }
    digits.parse().ok()
}
