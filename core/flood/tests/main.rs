//! The crate's integration tests, linked as one binary. Each file or directory in `tests/` is a module.

mod detection;
mod fleet;
mod ledger;
mod mining;
mod monitor;
mod standby;
