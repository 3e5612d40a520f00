//! The user space end of the load balancer's tunnel.
//!
//! The agent sends two kinds of packets through the tunnel: health checks, and the fragments of packets that are too large for it.
//! The XDP program hands the matching incoming packets to the agent under two private EtherTypes.

mod encapsulate;
mod fragment;
mod fragmenter;
mod probe_socket;
mod reply;
mod session;
mod socket;

pub use encapsulate::encapsulate;
pub use fragment::fragment;
pub use fragmenter::Fragmenter;
pub use probe_socket::ProbeSocket;
pub use reply::Reply;
pub use session::{Ports, Session, Sessions, Wire};
pub use sluice_balance::checks::{Tunnel, from_abi, to_abi};
