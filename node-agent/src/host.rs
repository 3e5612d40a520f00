//! Discovery of the host's interfaces, addresses, kernel capabilities and memory limit.

pub mod capabilities;
pub mod interfaces;
pub mod known_devices;
pub mod late_interfaces;
mod memory;
pub mod nic_roles;
pub mod node_facts;
pub mod pods;
pub mod reply_sources;
pub mod resolvers;
pub mod ssh_ports;
pub mod stacking;
