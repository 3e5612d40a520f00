//! Runs Sluice for tests: fleets in network namespaces, and Kubernetes clusters.

pub mod client_certificate;
pub mod cluster;
pub mod fleet;
pub mod gitops;
pub mod scenarios;
