//! Derives a node's health checks from its plan, and decides when each runs and which results count.

mod check;
pub(crate) mod kube_proxy;
mod path;
pub(crate) mod routes;
mod state;
mod tunnel;

pub use check::{Cause, Check, CheckId, Checks, Failure, Health, Pong, Route};
pub use path::{Path, Paths};
pub use routes::Destination;
pub use state::CheckState;
pub use tunnel::{Tunnel, from_abi, inner_mtu, to_abi};
