//! Checks how a number is written.

/// Whether a number is written like `+1` or `01`. Rust's parser accepts both forms, but the API does not.
pub(crate) fn has_sign_or_leading_zero(digits: &str) -> bool {
    digits != "0" && digits.starts_with(['0', '+'])
}
