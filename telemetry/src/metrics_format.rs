//! Chooses the text format of a metrics response from the request's `Accept` header.

use http::HeaderMap;
use http::header::ACCEPT;
use prometheus_client::encoding::{prometheus_text, text};
use prometheus_client::registry::Registry;

/// The text formats of `/metrics`. Both contain the same series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsFormat {
    /// Version 0.0.4, which every scraper and `promtool check metrics` can read.
    Prometheus,
    OpenMetrics,
}

impl MetricsFormat {
    /// Returns OpenMetrics only if the client accepts it by name.
    pub fn negotiate(headers: &HeaderMap) -> MetricsFormat {
        let values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
        if values.flat_map(|value| value.split(',')).any(accepts_open_metrics) {
            MetricsFormat::OpenMetrics
        } else {
            MetricsFormat::Prometheus
        }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            MetricsFormat::Prometheus => prometheus_text::CONTENT_TYPE,
            MetricsFormat::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }

    pub fn encode(self, registry: &Registry) -> String {
        let mut body = String::new();
        let written = match self {
            MetricsFormat::Prometheus => prometheus_text::encode(&mut body, registry),
            MetricsFormat::OpenMetrics => text::encode(&mut body, registry),
        };
        written.expect("writing to a String cannot fail");
        body
    }
}

/// Replaces the characters that would break the whole scrape, or act on a terminal. Files and stored objects can have any name.
pub fn label_value(text: &str) -> String {
    text.replace(|char: char| char.is_control() || matches!(char, '"' | '\\'), "_")
}

/// Whether one entry of an `Accept` header asks for OpenMetrics.
fn accepts_open_metrics(media_range: &str) -> bool {
    let mut parts = media_range.split(';').map(str::trim);
    let is_open_metrics = parts
        .next()
        .is_some_and(|media_type| media_type.eq_ignore_ascii_case("application/openmetrics-text"));
    // A quality of 0 means that the client rejects the media type.
    let is_rejected =
        parts.filter_map(|part| part.strip_prefix("q=")).any(|quality| quality.parse() == Ok(0.0_f32));
    is_open_metrics && !is_rejected
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn open_metrics_is_served_only_on_request() {
        assert_eq!(MetricsFormat::negotiate(&HeaderMap::new()), MetricsFormat::Prometheus);
        for (accept, expected) in [
            ("*/*", MetricsFormat::Prometheus),
            ("text/plain;version=0.0.4", MetricsFormat::Prometheus),
            ("application/openmetrics-text; q=0, text/plain", MetricsFormat::Prometheus),
            ("application/openmetrics-text", MetricsFormat::OpenMetrics),
            ("*/*;q=0.1, Application/OpenMetrics-Text;version=1.0.0;q=0.5", MetricsFormat::OpenMetrics),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
            assert_eq!(MetricsFormat::negotiate(&headers), expected, "{accept}");
        }
    }
}
