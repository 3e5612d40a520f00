//! TODO

pub mod health_checks;
pub mod next_hops;
