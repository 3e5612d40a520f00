//! The configured log level and its temporary override.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tracing_subscriber::reload::Handle;
use tracing_subscriber::{EnvFilter, Registry};

/// A request on the control socket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LevelRequest {
    Look,
    /// Overrides the level. Without `for_ms`, the override lasts until the process exits.
    Set {
        directives: String,
        for_ms: Option<u64>,
    },
    Reset,
}

/// The current and the configured level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelResponse {
    pub directives: String,
    pub usual: String,
    /// The override's expiry in Unix milliseconds.
    pub until: Option<i64>,
}

/// A level that replaces the configured one.
#[derive(Clone)]
struct Override {
    directives: String,
    /// `None` if it lasts until the process exits.
    ends: Option<Instant>,
}

/// The level of this process.
pub struct Level {
    filter: Handle<EnvFilter, Registry>,
    usual: String,
    overridden: Option<Override>,
}

/// # Errors
/// The directives are invalid. The message includes an example.
pub fn parse(directives: &str) -> Result<EnvFilter, String> {
    EnvFilter::builder().parse(directives).map_err(|error| {
        format!("\"{directives}\" is not a log level ({error}): write debug, or info,sluice_client=trace")
    })
}

impl Level {
    pub fn new(filter: Handle<EnvFilter, Registry>, usual: String) -> Level {
        Level { filter, usual, overridden: None }
    }

    /// Returns the time at which the caller must call [`Level::end`].
    pub fn ends(&self) -> Option<Instant> {
        self.overridden.as_ref().and_then(|overridden| overridden.ends)
    }

    /// Restores the configured level.
    pub fn end(&mut self) {
        if self.overridden.take().is_some() {
            self.apply(&self.usual.clone());
        }
    }

    /// # Errors
    /// The request has invalid directives.
    pub fn handle(&mut self, request: LevelRequest) -> Result<LevelResponse, String> {
        match request {
            LevelRequest::Look => {}
            LevelRequest::Set { directives, for_ms } => {
                parse(&directives)?;
                self.apply(&directives);
                let ends = for_ms.and_then(|ms| Instant::now().checked_add(Duration::from_millis(ms)));
                self.overridden = Some(Override { directives, ends });
            }
            LevelRequest::Reset => self.end(),
        }
        Ok(self.response())
    }

    fn response(&self) -> LevelResponse {
        let usual = self.usual.clone();
        let Some(Override { directives, ends }) = self.overridden.clone() else {
            return LevelResponse { directives: usual.clone(), usual, until: None };
        };
        let remaining_ms = ends.map(|ends| ends.saturating_duration_since(Instant::now()).as_millis());
        let until = remaining_ms.map(|remaining_ms| {
            jiff::Timestamp::now()
                .as_millisecond()
                .saturating_add(i64::try_from(remaining_ms).unwrap_or(i64::MAX))
        });
        LevelResponse { directives, usual, until }
    }

    fn apply(&self, directives: &str) {
        let filter = parse(directives).expect("the directives were validated");
        if self.filter.reload(filter).is_ok() {
            tracing::warn!(log_level = directives, usual = self.usual, "log level changed");
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::Layer;
    use tracing_subscriber::layer::SubscriberExt;
    use tracing_subscriber::reload;

    use super::*;

    fn set(directives: &str, for_ms: Option<u64>) -> LevelRequest {
        LevelRequest::Set { directives: directives.to_owned(), for_ms }
    }

    #[tokio::test(start_paused = true)]
    async fn an_override_applies_at_once_and_expires() {
        let (filter, handle) = reload::Layer::new(parse("info").unwrap());
        let logs = tracing_subscriber::fmt::layer().with_writer(std::io::sink).with_filter(filter);
        let _scope = tracing::subscriber::set_default(tracing_subscriber::registry().with(logs));
        let mut level = Level::new(handle, "info".to_owned());
        let logs_debug = || tracing::enabled!(tracing::Level::DEBUG);
        assert!(!logs_debug());
        let response = level.handle(set("debug", Some(60_000))).unwrap();
        assert!(logs_debug() && response.directives == "debug" && response.usual == "info");
        assert!(response.until.is_some_and(|until| until > jiff::Timestamp::now().as_millisecond()));
        assert_eq!(level.ends(), Some(Instant::now() + Duration::from_secs(60)));
        level.end();
        assert!(!logs_debug() && level.ends().is_none());

        level.handle(set("debug", None)).unwrap();
        assert!(logs_debug() && level.ends().is_none());
        let error = level.handle(set("sluice=loud", None)).unwrap_err();
        assert!(error.contains("write debug"), "{error}");
        assert!(logs_debug(), "invalid directives keep the level");
        let usual = LevelResponse { directives: "info".to_owned(), usual: "info".to_owned(), until: None };
        assert_eq!(level.handle(LevelRequest::Reset), Ok(usual.clone()));
        assert_eq!((logs_debug(), level.handle(LevelRequest::Look)), (false, Ok(usual)));
    }
}
