//! The state that startup hands to the engine.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use sluice_datapath::Applied;
use sluice_netdev::{Facts, Netlink};
use sluice_plan::ControlEndpoint;

use crate::datapath_thread::DatapathHandle;
use crate::host::known_devices::KnownDevices;
use crate::plan::Provenance;
use crate::plan::commit_confirm::Confirmation;
use crate::plan::failure::PlanFailure;
use crate::plan::manifests::Manifests;
use crate::plan::schedule::PlanSchedule;
use crate::plan::unverified::UnverifiedPlan;
use crate::store::Store;

/// The state that is ready before the agent connects to the operator.
pub struct Started {
    pub datapath: DatapathHandle,
    pub store: Arc<Store>,
    pub netlink: Netlink,
    pub facts: Facts,
    pub devices: KnownDevices,
    pub operators: Vec<SocketAddr>,
    pub restored: Option<RestoredPlan>,
    pub unverified_plan: Option<UnverifiedPlan>,
    pub confirmation: Option<Confirmation>,
    /// The agent has found no program attached.
    pub has_booted: bool,
}

/// The last confirmed plan, and the result of restoring it.
pub struct RestoredPlan {
    pub provenance: Provenance,
    pub schedule: PlanSchedule,
    pub manifests: Arc<Manifests>,
    pub outcome: Result<Applied, PlanFailure>,
}

/// Converts the operator's addresses into the endpoints whose replies the failsafe passes.
pub fn endpoints(operators: &[SocketAddr]) -> BTreeSet<ControlEndpoint> {
    operators
        .iter()
        .map(|operator| ControlEndpoint { address: operator.ip(), port: operator.port() })
        .collect()
}
