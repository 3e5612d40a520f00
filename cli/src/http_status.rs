//! The status codes of the API server that several commands handle.

pub const FORBIDDEN: u16 = 403;
pub const NOT_FOUND: u16 = 404;
