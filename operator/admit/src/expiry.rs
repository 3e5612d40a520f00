//! Moments at which something ends.

use jiff::fmt::temporal::Pieces;
use sluice_crds::PointInTime;

use crate::error::Validator;

/// In Unix milliseconds; none where it never comes.
pub(crate) fn moment(found: Option<&PointInTime>, path: &str, validator: &mut Validator) -> Option<i64> {
    let at = found?;
    match at.as_str().parse::<jiff::Timestamp>() {
        Ok(at) => Some(at.as_millisecond()),
        Err(_) if is_never(at.as_str()) => None,
        Err(_) => {
            let message =
                format!("\"{at}\" is not an RFC 3339 timestamp: write one such as 2027-01-31T00:00:00Z");
            validator.reject(path, message);
            None
        }
    }
}

/// Many write it as 9999-12-31T23:59:59Z, which is later than any moment that `jiff` counts.
fn is_never(text: &str) -> bool {
    Pieces::parse(text)
        .is_ok_and(|at| at.date().year() == 9999 && at.time().is_some() && at.to_numeric_offset().is_some())
}
