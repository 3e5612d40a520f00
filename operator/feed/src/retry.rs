//! Scheduling of a feed's next download.

use std::time::{Duration, SystemTime};

use backon::{BackoffBuilder, ExponentialBuilder};
use hyper::header::{DATE, HeaderMap, RETRY_AFTER};

/// Delay after the first failure. It doubles with each further failure, up to the feed's interval.
const FIRST_RETRY: Duration = Duration::from_secs(5);
/// Longest `Retry-After` that is honoured, so that one wrong header cannot freeze a blocklist.
const MAX_RETRY_AFTER: Duration = Duration::from_hours(24);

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
    let retries = ExponentialBuilder::new().with_min_delay(FIRST_RETRY).with_max_delay(interval);
    let base = retries.with_max_times(failures as usize).build().last().unwrap_or(interval);
    base.mul_f64(rand::random_range(0.9..1.1))
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    #[test]
    fn the_pause_doubles_up_to_the_interval() {
        for (failures, seconds) in
            [(0, 3600.0), (1, 5.0), (2, 10.0), (10, 2560.0), (11, 3600.0), (99, 3600.0)]
        {
            let ratio = pause(Duration::from_hours(1), failures).as_secs_f64() / seconds;
            assert!((0.9..=1.1).contains(&ratio), "{failures} failures: {ratio}");
        }
    }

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
