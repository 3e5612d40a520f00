//! Scheduling of a feed's next download.

use std::time::{Duration, SystemTime};

use hyper::header::{DATE, HeaderMap, RETRY_AFTER};

/// Delay after the first failure. It doubles with each further failure, up to the feed's interval.
const FIRST_RETRY: Duration = Duration::from_secs(5);
const MAX_DOUBLINGS: u32 = 16;
/// Longest `Retry-After` that is honoured, so that one wrong header cannot freeze a blocklist.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Returns the delay that the server asks for (RFC 9110, 10.2.3). A date is compared with the server's own `Date`, if
/// it sends one, so that clock skew does not matter.
pub fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok().map(str::trim);
    let date = |text| httpdate::parse_http_date(text).ok();
    let value = text(RETRY_AFTER).filter(|value| !value.is_empty())?;
    let delay = if value.bytes().all(|byte| byte.is_ascii_digit()) {
        Duration::from_secs(value.parse().unwrap_or(u64::MAX))
    } else {
        let server_now = text(DATE).and_then(date).unwrap_or(now);
        date(value)?.duration_since(server_now).ok()?
    };
    Some(delay.min(MAX_RETRY_AFTER))
}

/// Returns the delay before the next download, with 10% jitter so that operators do not all ask at once.
pub fn pause(interval: Duration, failures: u32) -> Duration {
    let base = match failures {
        0 => interval,
        _ => interval.min(FIRST_RETRY * 2u32.saturating_pow((failures - 1).min(MAX_DOUBLINGS))),
    };
    base.mul_f64(rand::random_range(0.9..1.1))
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Tue, 24 Nov 2026 12:00:00 GMT").expect("a date");
        for (value, date, seconds) in [
            ("120", None, Some(120)),
            ("99999999999999999999999", None, Some(86_400)),
            ("Tue, 24 Nov 2026 12:05:00 GMT", None, Some(300)),
            ("Tue, 24 Nov 2026 12:05:00 GMT", Some("Tue, 24 Nov 2026 12:04:00 GMT"), Some(60)),
            ("Tue, 24 Nov 2026 11:00:00 GMT", None, None),
            ("-5", None, None),
            ("soon", None, None),
            ("", None, None),
        ] {
            let mut headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(value))]);
            headers.extend(date.map(|date| (DATE, HeaderValue::from_static(date))));
            assert_eq!(retry_after(&headers, now), seconds.map(Duration::from_secs), "{value}");
        }
    }
}
