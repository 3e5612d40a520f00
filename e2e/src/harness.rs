//! Test harness that provides network namespaces, processes, disks, fleets and Kubernetes clusters.

pub mod anonymous_netns;
pub mod client_certificate;
pub mod cluster;
pub mod disk;
pub mod fleet;
pub mod netns;
pub mod ports;
pub mod process;
