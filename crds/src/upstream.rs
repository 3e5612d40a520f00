//! The fields that ask routers to drop traffic before it reaches the nodes.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::MAX_PEER_NAMES;

/// The most FlowSpec rules of one object.
pub const MAX_FLOW_RULES: usize = 256;

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct FilterUpstream {
    /// Names of XdpBgpPeers that have FlowSpec in their announce field.
    #[schemars(length(min = 1, max = "MAX_PEER_NAMES"), inner(length(max = 63)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub peers: Vec<String>,
}
