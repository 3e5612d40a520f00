//! Builds filters for the tests of other crates.
//!
//! The deserializer is generic. A test of an optimised crate that calls it directly takes half a minute longer to compile.

use sluice_policy::Filter;

/// # Panics
/// The text is not a valid XdpFilter.
#[track_caller]
pub fn filter_from_yaml(text: &str) -> Filter {
    let object = serde_saphyr::from_str(text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    crate::admit_filter(&object).unwrap_or_else(|errors| panic!("{errors:?}\n{text}"))
}
