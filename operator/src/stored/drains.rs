//! The stored drains of load balancers.

use serde::{Deserialize, Serialize};
use sluice_balance::rings::{Drains, restart_drains};
use sluice_raft::{Blob, State};

/// Marks a store whose drains have today's format. It is committed with them.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DrainRulesMarker;

impl Blob for DrainRulesMarker {
    const KEY: &'static str = "drains-end-by-strays";
}

/// Converts the committed drains of a Service.
///
/// Up to release 0.7.0, they lasted beyond their deadlines until their slots were idle. Their time therefore starts again.
pub fn upgrade(committed: &State, drains: &mut Drains) {
    if !committed.blobs.contains_key(DrainRulesMarker::KEY) {
        restart_drains(drains);
    }
}
