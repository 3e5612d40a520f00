//! Validates object names and references to them.

use sluice_crds::{MAX_SET_NAMES, SetName};

use crate::error::Validator;

/// Validates references to XdpAddressSets.
pub(crate) fn set_names(names: &[SetName], path: &str, validator: &mut Validator) -> Vec<String> {
    validator.at_most(names.len(), MAX_SET_NAMES, path);
    for (index, name) in names.iter().enumerate() {
        if !is_name(name.as_str(), 63) {
            let message = format!(
                "\"{name}\" is not a valid XdpAddressSet name: use lower-case letters, digits, - and ."
            );
            validator.reject(format!("{path}[{index}]"), message);
        }
    }
    names.iter().map(|name| name.as_str().to_owned()).collect()
}

pub(crate) fn is_name(name: &str, max_length: usize) -> bool {
    let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let bytes = name.as_bytes();
    !name.is_empty()
        && name.len() <= max_length
        && bytes.iter().all(|byte| is_alphanumeric(*byte) || matches!(byte, b'-' | b'.'))
        && [bytes.first(), bytes.last()].into_iter().flatten().all(|byte| is_alphanumeric(*byte))
}

pub(crate) fn check_name(name: &str, validator: &mut Validator) {
    let message = "the name is longer than 63 characters, the limit for counters and metrics: shorten it";
    validator.require(name.len() <= 63, "metadata.name", message);
}
