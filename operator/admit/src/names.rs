//! Validates object names and references to them.

use sluice_crds::{MAX_SET_NAMES, SetName};

use sluice_policy::ObjectRef;

use crate::error::{ValidationError, Validator};

/// The limit on the names of Sluice's objects, which counters and metrics use.
pub(crate) const MAX_NAME_LENGTH: usize = 63;
/// The limit on a DNS subdomain (RFC 1123). Kubernetes also applies it to the keys of ConfigMaps and Secrets.
pub(crate) const MAX_SUBDOMAIN_LENGTH: usize = 253;

/// Validates references to XdpAddressSets.
pub(crate) fn set_names(names: &[SetName], path: &str, validator: &mut Validator) -> Vec<String> {
    validator.at_most(names.len(), MAX_SET_NAMES, path);
    for (index, name) in names.iter().enumerate() {
        if !is_name(name.as_str(), MAX_NAME_LENGTH) {
            let message = format!(
                "\"{name}\" is not a valid XdpAddressSet name: use lower-case letters, digits, - and ."
            );
            validator.reject(format!("{path}[{index}]"), message);
        }
    }
    names.iter().map(|name| name.as_str().to_owned()).collect()
}

/// Whether the name has only lower-case letters, digits, `-` and `.`, with a letter or digit at each end.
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
    validator.require(name.len() <= MAX_NAME_LENGTH, "metadata.name", message);
}

/// Applies the rules of Kubernetes to an object's name and namespace.
///
/// # Errors
/// Returns each of the two that an API server would reject.
pub fn admit_new_name(object: &ObjectRef) -> Result<(), Vec<ValidationError>> {
    let mut validator = Validator::new(object.clone());
    if !object.name.split('.').all(|label| is_name(label, MAX_SUBDOMAIN_LENGTH)) {
        let message = "is not a valid name: write lower-case letters, digits, - and ., with a letter or digit at each end \
                       and around each dot";
        validator.reject("metadata.name", message);
    }
    if !object.namespace.is_empty() {
        validator.label(&object.namespace, "metadata.namespace");
    }
    validator.finish(())
}
