//! Userspace support for load balancing: backend health checks and next-hop resolution.

pub mod health_checks;
pub mod next_hops;
