//! The load balancer's user space tasks.
//!
//! * On a node that balances, `next_hops` resolves the paths to backends, `health_checks` checks the backends, `assessment` plans
//!   detours around failed ones, and `advertise` attracts the traffic of the VIPs that the node can serve. `fragments` handles fragmented datagrams.
//! * On a backend, `backend_setup` holds the VIPs and sets the sysctls that they need. `service_states` reports on kube-proxy
//!   and on draining connections.

mod advertise;
mod assessment;
pub mod backend_setup;
mod bgp;
mod connection_records;
mod empty_services;
mod fragments;
mod health_checks;
mod last_failure;
pub mod next_hops;
mod node_view;
mod scan_pause;
mod service_states;
mod tasks;

pub use health_checks::Tunnels;
pub use node_view::NodeView;
pub use tasks::BalancerTasks;
