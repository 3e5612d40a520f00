//! The rollout state of one filter, which determines the nodes that get the new version and the version that the others keep.

use serde::{Deserialize, Serialize};
use sluice_policy::{Filter, Rollout};

use crate::rollout::Progress;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutState {
    /// The generation that is being rolled out. `None` if the rollout is a deletion.
    #[serde(rename = "to")]
    pub target: Option<i64>,
    pub progress: Progress,
    pub(crate) rollout: Rollout,
    /// The version on the nodes that the rollout has not reached. `None` for a new filter.
    #[serde(rename = "former")]
    pub(crate) previous: Option<Box<Filter>>,
}
