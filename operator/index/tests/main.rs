//! The crate's integration tests, linked as one binary. Each file or directory in `tests/` is a module.

mod discovery;
mod hosts;
mod index;
mod rolling;
mod rollout;
mod services;
mod turns;
