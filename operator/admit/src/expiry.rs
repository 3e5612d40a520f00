//! Parses expiry times.

use jiff::fmt::temporal::Pieces;
use sluice_crds::PointInTime;

use crate::error::Validator;

/// Returns Unix milliseconds, or `None` if the object never expires.
pub(crate) fn expiry_ms(
    expires_at: Option<&PointInTime>,
    path: &str,
    validator: &mut Validator,
) -> Option<i64> {
    let time = expires_at?;
    match time.as_str().parse::<jiff::Timestamp>() {
        Ok(timestamp) => Some(timestamp.as_millisecond()),
        Err(_) if is_never(time.as_str()) => None,
        Err(_) => {
            let message =
                format!("\"{time}\" is not an RFC 3339 timestamp: write one such as 2027-01-31T00:00:00Z");
            validator.reject(path, message);
            None
        }
    }
}

/// Many tools write "never" as 9999-12-31T23:59:59Z, which is later than any time that `jiff` can represent.
fn is_never(text: &str) -> bool {
    Pieces::parse(text).is_ok_and(|pieces| {
        pieces.date().year() == 9999 && pieces.time().is_some() && pieces.to_numeric_offset().is_some()
    })
}
