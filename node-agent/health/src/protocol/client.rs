//! The stream type, user agent and error text that the protocol clients share.

use std::error::Error;

use tokio::io::{AsyncRead, AsyncWrite};

pub const USER_AGENT: &str = "sluice-health-check";

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// Returns the innermost cause, because the outer errors of hyper and tonic name only a category.
pub fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
