//! The crate's integration tests, linked as one binary. Each file or directory in `tests/` is a module.

mod balancers;
mod classify;
mod cost;
