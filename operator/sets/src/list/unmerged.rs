//! Reads a list for a caller that keeps each entry apart, so that it can remove one of them later.

use ipnet::IpNet;
use sluice_policy::ListFormat;

use super::collector::CHECK_LENGTH;
use super::{EVERY_ROW, Options, read};
use crate::selection::Selection;
use crate::unpack::unpack;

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
    let list = unpack(bytes, max_bytes).and_then(|bytes| read(&bytes, ListFormat::Plain, options));
    let mut list = list.map_err(|error| error.to_string())?;
    let several =
        "has networks of several countries or autonomous systems: select from it with an XdpAddressSet";
    if !list.databases.is_empty() {
        list.check_selection(&Selection::default()).or(Err(several))?;
        list = list.select(&Selection::default()).map_err(|error| error.to_string())?;
        list.unmerged = list.addresses.iter().collect();
    }
    let (wide, mut warnings): (Vec<_>, Vec<_>) =
        list.warnings.into_iter().partition(|warning| warning == EVERY_ROW || warning.contains(CHECK_LENGTH));
    if list.normalised > 0 {
        warnings.push(format!(
            "prefixes with host bits count as their whole networks ({} in all)",
            list.normalised
        ));
    }
    let too_wide = wide.first().map(|warning| warning.replace(EVERY_ROW, several));
    Ok(UnmergedList { prefixes: list.unmerged, warnings, too_wide })
}
