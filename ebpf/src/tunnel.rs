//! The tunnels between balancers and backends: IP in IP (RFC 2003, 2473, 4213) and GUE, in either IP family.

pub mod decapsulate;
pub mod encapsulate;
pub mod headers;
pub mod inner_sum;
pub mod probe;
mod shift;
mod vip_reply;
