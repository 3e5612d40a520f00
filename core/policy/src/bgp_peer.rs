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
}
