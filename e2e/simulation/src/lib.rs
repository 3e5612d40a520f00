//! A deterministic simulation of a load balancer's leader and nodes. `docs/development/simulation.md` describes its use.
//!
//! It runs the product's own decisions: `sluice_balance`, `sluice_election` and the plan compiler. Everything around them is a model.

mod agent;
pub mod ceilings;
mod client;
mod cluster;
mod contract;
mod faults;
pub mod history;
mod host;
mod leader;
pub mod network;
mod outcome;
pub mod program;
mod router;
mod stack;
pub mod suite;
mod totals;
mod traffic;
mod world;

pub use outcome::{Counts, Failure, Outcome, Symptom};
pub use totals::Totals;
pub use world::run;
