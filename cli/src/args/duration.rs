//! Parses the durations that commands accept.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Ten years. A longer time could overflow a clock.
pub const MAX: Duration = Duration::from_secs(3650 * 24 * 3600);

/// Accepts Go's syntax, as in `1h30m`, and days and weeks.
pub fn duration(text: &str) -> Result<Duration, String> {
    Some(unlimited(text)?)
        .filter(|time| *time <= MAX)
        .ok_or_else(|| format!("`{text}` is too long: write at most 3650d"))
}

/// Accepts a time of any length, also in years. The caller shortens it to [`MAX`], because an error would leave the address unblocked.
pub fn block_duration(text: &str) -> Result<Duration, String> {
    let years = text.strip_suffix('y').and_then(|number| number.parse::<u64>().ok());
    let in_days = years.map(|years| format!("{}d", years.saturating_mul(365)));
    positive(text, unlimited(in_days.as_deref().unwrap_or(text))?)
}

fn unlimited(text: &str) -> Result<Duration, String> {
    let signed = text
        .parse::<jiff::SignedDuration>()
        .ok()
        .or_else(|| text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    let parsed =
        signed.and_then(|signed| Duration::try_from(signed).ok()).or((text == "0").then_some(Duration::ZERO));
    // A number with a unit fails to parse only if it overflows.
    let is_number_with_unit = text
        .strip_suffix(['s', 'm', 'h', 'd', 'w'])
        .is_some_and(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()));
    parsed
        .or(is_number_with_unit.then_some(Duration::MAX))
        .ok_or_else(|| format!("`{text}` is not a duration: write 60s, 2m, 1h30m or 7d"))
}

pub fn positive_duration(text: &str) -> Result<Duration, String> {
    positive(text, duration(text)?)
}

fn positive(text: &str, time: Duration) -> Result<Duration, String> {
    if time.is_zero() { Err(format!("`{text}` is too short: write 1s or more")) } else { Ok(time) }
}

/// Accepts a duration from one minute to one day. A bare number counts minutes.
pub fn token_lifetime(text: &str) -> Result<u32, String> {
    let seconds = match text.parse::<u32>() {
        Ok(minutes) => u64::from(minutes) * 60,
        Err(_) => duration(text)?.as_secs(),
    };
    let allowed = u32::try_from(seconds).ok().filter(|seconds| (60..=24 * 3600).contains(seconds));
    allowed.ok_or_else(|| format!("`{text}` is out of range: write a time from 1m to 24h"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_and_a_limit() {
        for (text, seconds) in [("0", 0), ("90s", 90), ("1.5h", 5400), ("1d12h", 129_600), ("2w", 1_209_600)]
        {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["60", "-1h", "1y", "soon", "", "999999999h", "99999999999999999999d"] {
            assert!(duration(text).is_err(), "{text}");
        }
        for text in ["3651d", "9999999d", "99999999999999999999h"] {
            assert!(duration(text).is_err_and(|error| error.contains("too long")), "{text}");
        }
        assert_eq!(["15", "1h"].map(token_lifetime), [Ok(900), Ok(3600)]);
        assert!(["0", "1441", "25h"].iter().all(|text| token_lifetime(text).is_err()));
    }
}
