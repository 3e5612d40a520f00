//! The crate's integration tests, linked as one binary. Each file or directory in `tests/` is a module.

mod drains;
mod placement;
mod repair;
