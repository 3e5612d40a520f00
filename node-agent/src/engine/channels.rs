//! The channels between the engine and the rest of the agent.

use std::sync::Arc;
use std::time::Duration;

use sluice_client::{AppliedVersion, Dialling, Telemetry, Update};
use sluice_health::Health;
use sluice_netdev::Changes;
use sluice_plan::NodePlan;
use sluice_proto::v1;
use sluice_telemetry::Watchdog;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::balancer::NodeView;

pub struct Inputs {
    pub updates: mpsc::Receiver<Update>,
    pub dialling: mpsc::Receiver<Dialling>,
    pub changes: mpsc::Receiver<Changes>,
    /// Requests to apply the plan again because a capture or a pause has started or ended. Each is answered afterwards.
    pub reapply: mpsc::Receiver<oneshot::Sender<()>>,
    pub health: watch::Receiver<Vec<Health>>,
    /// The time of the operator's last heartbeat.
    pub last_heartbeat: watch::Receiver<Instant>,
    /// The request that the last heartbeat granted. 0 means none.
    pub granted_turn: watch::Receiver<u64>,
    /// True while the plan's mitigations drop a flood that the node does not want.
    pub are_mitigations_needed: watch::Receiver<bool>,
    pub report_interval: Duration,
    /// Reset in each iteration of the event loop.
    pub watchdog: Watchdog,
}

pub struct Outputs {
    /// True while the engine applies a plan with a new mitigation.
    pub is_loading_mitigation: watch::Sender<bool>,
    pub applied: watch::Sender<AppliedVersion>,
    pub verdicts: watch::Sender<v1::Verdicts>,
    pub telemetry: watch::Sender<Telemetry>,
    /// The active plan.
    pub plan: watch::Sender<Arc<NodePlan>>,
    /// The active plan with its outcome and the interfaces.
    pub view: watch::Sender<Arc<NodeView>>,
    /// Marked when routes, neighbours or links changed.
    pub paths: watch::Sender<()>,
    /// Notified when a network change may have made the operator reachable.
    pub network: Arc<Notify>,
}
