//! Validates intervals and timeouts.

use std::time::Duration;

use sluice_crds::Duration as ApiDuration;

use crate::error::Validator;

const MIN_DURATION: Duration = Duration::from_millis(50);
const MAX_DURATION: Duration = Duration::from_hours(1);

pub(crate) fn duration(
    api_duration: &ApiDuration,
    path: &str,
    validator: &mut Validator,
) -> Option<Duration> {
    let text = api_duration.as_str();
    let Some(length) = api_duration.to_std() else {
        validator.reject(path, format!("\"{text}\" is not a duration: write \"2s\", \"500ms\" or \"1m30s\""));
        return None;
    };
    if !(MIN_DURATION..=MAX_DURATION).contains(&length) {
        validator.reject(path, format!("\"{text}\" is out of range: write a time from 50ms to 1h"));
    }
    Some(length)
}
