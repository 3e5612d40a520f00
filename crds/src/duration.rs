use std::time;

use kube::core::duration::ParseError;

use crate::text::text_type;

text_type! {
    /// A duration in Go syntax, such as `"2s"`, `"500ms"` or `"1m30s"`.
    Duration, {
        "type": "string",
        "maxLength": 16,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$')",
            "messageExpression": "'\"' + self + '\" is not a duration: write \"2s\", \"500ms\" or \"1m30s\"'"
        }, {
            "rule": "!self.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$') \
                || (duration(self) >= duration('50ms') && duration(self) <= duration('1h'))",
            "messageExpression": "'\"' + self + '\" is out of range: write a time from 50ms to 1h'"
        }]
    }
}

/// The longest duration that Go can represent, which is 292 years.
const GO_MAX: time::Duration = time::Duration::from_nanos(i64::MAX.unsigned_abs());

impl Duration {
    /// Returns `None` if the text is not a duration or is negative. A duration that is too long for Go becomes Go's maximum,
    /// so that the caller reports its own limit.
    pub fn to_std(&self) -> Option<time::Duration> {
        // Go requires a unit after every number except a lone 0. kube would also accept "" and "1m0".
        if self.0 != "0" && !self.0.ends_with(char::is_alphabetic) {
            return None;
        }
        match self.0.parse::<kube::core::Duration>() {
            Ok(parsed) if !parsed.is_negative() => Some(GO_MAX.min(parsed.into())),
            Err(ParseError::Overflow) => Some(GO_MAX),
            _ => None,
        }
    }
}
