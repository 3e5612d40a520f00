//! The identity of the process in traces.

/// Identifies the process in logs and traces.
pub struct Service<'a> {
    /// `service.name` of its traces.
    pub name: &'static str,
    /// Distinguishes processes with the same name.
    pub instance: &'a str,
    /// The default log level.
    pub log_level: &'static str,
}
