//! The crate's integration tests, linked as one binary. Each file or directory in `tests/` is a module.

mod alerts;
mod apiserver;
mod apps;
mod bad_input;
mod balancer;
mod chart;
mod cli;
mod cluster;
mod decoders;
mod differential;
mod doc_steps;
mod faults;
mod filter;
mod fixed_date;
mod harness;
mod kernels;
mod patterns;
mod protection;
mod releases;
mod telemetry;
mod webhook;
mod workspace;
