//! Reads a list for a caller that keeps each entry apart, so that it can remove one of them later.

use ipnet::IpNet;
use sluice_policy::ListFormat;

use super::parsed::{ParsedList, TooWide, Warning};
use super::{Options, read};
use crate::selection::Selection;
use crate::unpack::unpack;

const SEVERAL_ORIGINS: &str =
    "has networks of several countries or autonomous systems: select from it with an XdpAddressSet";

#[derive(Debug)]
pub struct UnmergedList {
    /// A range appears as its prefixes.
    pub prefixes: Vec<IpNet>,
    pub warnings: Vec<String>,
    /// Describes why the list probably covers far more than its author meant.
    pub too_wide: Option<String>,
}

/// Reads the same forms as [`super::read_columns`].
///
/// # Errors
/// Those of [`super::read_columns`], or the list unpacks to more than `max_bytes`, or it is a database of several countries.
pub fn read_unmerged(bytes: &[u8], columns: &[String], max_bytes: u64) -> Result<UnmergedList, String> {
    let options = Options { columns, keeps_unmerged: true, ..Options::default() };
    let parsed = unpack(bytes, max_bytes).and_then(|bytes| read(&bytes, ListFormat::Plain, options));
    let ParsedList { mut list, warnings: list_warnings } = parsed.map_err(|error| error.to_string())?;
    if !list.databases.is_empty() {
        list.check_selection(&Selection::default()).or(Err(SEVERAL_ORIGINS))?;
        list = list.select(&Selection::default()).map_err(|error| error.to_string())?;
        list.unmerged = list.addresses.iter().collect();
    }

    let mut too_wide = Vec::new();
    let mut warnings = Vec::new();
    for warning in list_warnings {
        match warning {
            Warning::TooWide(TooWide::ShortPrefix(text)) => too_wide.push(text),
            Warning::TooWide(TooWide::EveryRow) => too_wide.push(SEVERAL_ORIGINS.to_owned()),
            Warning::Other(text) => warnings.push(text),
        }
    }
    if list.normalised > 0 {
        warnings.push(format!(
            "prefixes with host bits count as their whole networks ({} in all)",
            list.normalised
        ));
    }
    Ok(UnmergedList { prefixes: list.unmerged, warnings, too_wide: too_wide.into_iter().next() })
}
