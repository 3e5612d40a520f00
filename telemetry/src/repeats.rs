//! Logs each error of the API server at most once per minute.
//!
//! During an outage, every watch and every writer fails again and again, and the client library logs each failure too.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

const INTERVAL: Duration = Duration::from_secs(60);
/// The prefixes of the targets that retry calls to the API server, each with the field that holds its error.
const CALLERS: [(&str, &str); 5] = [
    ("kube_", "message"),
    ("sluice_source::kubernetes", "error"),
    ("sluice_operator::advertise_address", "error"),
    ("sluice_operator::publish", "error"),
    ("sluice_operator::services", "error"),
];

/// A log format that writes nothing for a repeated error. A layer's filter cannot do that: tracing-subscriber fails a debug
/// assertion if the filter rejects an event of a statement that is always enabled.
pub struct WithoutRepeats<F> {
    format: F,
    /// The time at which each statement last logged each error.
    logged: Mutex<HashMap<(Identifier, String), Instant>>,
}

impl<F> WithoutRepeats<F> {
    pub fn new(format: F) -> Self {
        WithoutRepeats { format, logged: Mutex::default() }
    }

    /// Returns whether the event must be logged. If it is a retried error, this starts the interval in which its repeats are not.
    fn admit(&self, event: &Event<'_>, now: Instant) -> bool {
        let Some(error) = retried_error(event) else { return true };
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        logged.retain(|_, at| now < *at + INTERVAL);
        let key = (event.metadata().callsite(), error);
        let is_due = !logged.contains_key(&key);
        logged.entry(key).or_insert(now);
        is_due
    }
}

/// Returns the text of the error if the event is a warning or an error of one of the [`CALLERS`].
fn retried_error(event: &Event<'_>) -> Option<String> {
    let metadata = event.metadata();
    if !matches!(*metadata.level(), Level::ERROR | Level::WARN) {
        return None;
    }
    let (_, name) = CALLERS.iter().find(|(prefix, _)| metadata.target().starts_with(prefix))?;
    let mut error = None;
    event.record(&mut |field: &Field, value: &dyn Debug| {
        if field.name() == *name {
            error = Some(format!("{value:?}"));
        }
    });
    error
}

impl<S, N, F> FormatEvent<S, N> for WithoutRepeats<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        if self.admit(event, Instant::now()) {
            self.format.format_event(context, writer, event)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;
    use tracing_subscriber::{Registry, fmt};

    use super::*;

    #[test]
    fn only_repeated_errors_of_the_api_server_are_left_out() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let layer = fmt::layer().with_writer(file.reopen().unwrap()).map_event_format(WithoutRepeats::new);
        tracing::subscriber::with_default(Registry::default().with(layer), || {
            for (object, error) in [(1, "refused"), (2, "refused"), (3, "forbidden")] {
                tracing::warn!(target: "sluice_operator::publish", object, error, "write");
                tracing::warn!(target: "sluice_operator::publish", "problem");
                tracing::error!(target: "kube_client::client", "library");
                tracing::warn!(target: "sluice_agent", error, "kernel");
            }
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(
            ["write", "problem", "library", "kernel"].map(|word| log.matches(word).count()),
            [2, 3, 1, 3]
        );
    }
}
