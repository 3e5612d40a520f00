//! A validated XdpBgpPeer.

use serde::{Deserialize, Serialize};
use sluice_plan::{BgpOptions, BgpSettings};

use crate::{NodeSelector, ObjectRef};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BgpPeer {
    pub object: ObjectRef,
    pub nodes: NodeSelector,
    pub settings: BgpSettings,
    #[serde(default, skip_serializing_if = "BgpOptions::is_default")]
    pub options: BgpOptions,
    /// The index gives the peer at most this many FlowSpec routes, so agents need not know the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_flow_routes: Option<u32>,
}
