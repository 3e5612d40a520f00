//! Adds rates that may be unknown.

/// Adds the rates that are known.
pub fn add(a: Option<f64>, b: Option<f64>) -> Option<f64> {
    a.into_iter().chain(b).reduce(|a, b| a + b)
}
