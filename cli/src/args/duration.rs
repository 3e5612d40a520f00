//! Parses the durations that commands accept.

use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

/// Ten years. A longer time could overflow a clock.
pub const MAX: Duration = Duration::from_hours(3650 * 24);
const TOKEN_LIFETIME_SECONDS: RangeInclusive<u32> = 60..=24 * 3600;

/// Accepts Go's syntax, as in `1h30m`, and days and weeks.
pub fn duration(text: &str) -> Result<Duration, String> {
    let time = parse_unlimited(text)?;
    if time > MAX {
        return Err(format!("`{text}` is too long: write at most 3650d"));
    }
    Ok(time)
}

/// Accepts a time of any length, also in years. The caller shortens it to [`MAX`], because an error would leave the address unblocked.
pub fn block_duration(text: &str) -> Result<Duration, String> {
    let years = text.strip_suffix('y').and_then(|number| number.parse::<u64>().ok());
    let time = match years {
        Some(years) => parse_unlimited(&format!("{}d", years.saturating_mul(365)))?,
        None => parse_unlimited(text)?,
    };
    require_positive(text, time)
}

fn parse_unlimited(text: &str) -> Result<Duration, String> {
    if let Some(signed) = parse_signed(text)
        && let Ok(time) = Duration::try_from(signed)
    {
        return Ok(time);
    }
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    // A number with a unit fails to parse only if it overflows.
    if is_number_with_unit(text) {
        return Ok(Duration::MAX);
    }
    Err(format!("`{text}` is not a duration: write 60s, 2m, 1h30m or 7d"))
}

fn parse_signed(text: &str) -> Option<SignedDuration> {
    if let Ok(signed) = text.parse::<SignedDuration>() {
        return Some(signed);
    }
    // Only a span can have days and weeks.
    let span: Span = text.parse().ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()
}

fn is_number_with_unit(text: &str) -> bool {
    let Some(number) = text.strip_suffix(['s', 'm', 'h', 'd', 'w']) else { return false };
    !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
}

pub fn positive_duration(text: &str) -> Result<Duration, String> {
    require_positive(text, duration(text)?)
}

fn require_positive(text: &str, time: Duration) -> Result<Duration, String> {
    if time.is_zero() { Err(format!("`{text}` is too short: write 1s or more")) } else { Ok(time) }
}

/// Accepts a duration from one minute to one day. A bare number counts minutes.
pub fn token_lifetime(text: &str) -> Result<u32, String> {
    let seconds = match text.parse::<u32>() {
        Ok(minutes) => u64::from(minutes) * 60,
        Err(_) => duration(text)?.as_secs(),
    };
    match u32::try_from(seconds) {
        Ok(seconds) if TOKEN_LIFETIME_SECONDS.contains(&seconds) => Ok(seconds),
        _ => Err(format!("`{text}` is out of range: write a time from 1m to 24h")),
    }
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
