//! The load balancer's user space tasks.
//!
//! * `driver` runs the state machine of `sluice_balance`, which makes the decisions, with its health checks and scans of conntrack.
//! * On a node that balances, `next_hops` resolves the paths to backends, and `advertise` attracts the traffic of the VIPs.
//!   `fragments` handles fragmented datagrams.
//! * `departure` hands the VIPs over before the node goes dark.
//! * On a backend, `backend_setup` holds the VIPs and sets the sysctls that they need.

mod advertise;
pub mod backend_setup;
mod bgp;
mod departure;
mod driver;
mod empty_services;
mod fragments;
mod last_failure;
pub mod next_hops;
mod node_view;
mod tasks;

pub use departure::Departure;
pub use driver::Tunnels;
pub use node_view::NodeView;
pub use tasks::BalancerTasks;
