//! The crate's integration tests, linked as one binary. Each file or directory in `tests/` is a module.

mod balancers;
mod claims;
mod fleet;
mod objects;
mod patterns;
mod pcap;
