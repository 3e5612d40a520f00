//! The result of resolving the next hop to a backend.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_abi::NextHop;

/// The path to each backend of the active plan. A backend is missing until its first lookup.
pub type Paths = Arc<BTreeMap<IpAddr, Path>>;

/// How this node reaches a backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Path {
    /// The backend is this node.
    Local,
    Resolved {
        hop: NextHop,
        /// An address of this node in the family that the backend does not have. It is set only if a balancer mixes families.
        other_source: Option<IpAddr>,
    },
    /// There is no next hop, for this reason.
    Unresolved(String),
}

impl Path {
    pub fn is_usable(&self) -> bool {
        !matches!(self, Path::Unresolved(_))
    }
}
