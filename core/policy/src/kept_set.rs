//! Names the address sets that a node keeps from a lost store, so that they never replace a set of the fleet.

use sluice_plan::Hash;

const PREFIX: &str = "_kept-";

/// Returns the name under which plans have the kept contents of the set `original`.
pub fn kept_set_name(original: &str, contents: Hash) -> String {
    format!("{PREFIX}{}-{original}", contents.to_hex())
}

/// The inverse of [`kept_set_name`]. Any other name stays as it is.
pub fn original_set_name(name: &str) -> &str {
    name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-')).map_or(name, |(_, original)| original)
}
