//! Logs the failure of a periodic step once instead of at every attempt.

#[derive(Default)]
pub struct LastFailure(Option<String>);

impl LastFailure {
    /// Logs an error unless the previous attempt had the same one.
    pub fn note(&mut self, result: anyhow::Result<()>) {
        let failure = result.err().map(|error| format!("{error:#}"));
        if let Some(message) = &failure
            && failure != self.0
        {
            tracing::warn!("{message}");
        }
        self.0 = failure;
    }
}
