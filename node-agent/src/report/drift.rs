//! Counts drift for the operator and the metrics.

use sluice_client::{DriftCount, Telemetry};
use tokio::sync::watch;
use tokio::time::Instant;

pub const VIP_REMOVED: &str = "vip_removed";
pub const SYSCTL_CHANGED: &str = "sysctl_changed";
pub const ROUTE_REMOVED: &str = "route_removed";

pub fn count(telemetry: &watch::Sender<Telemetry>, what: &str, place: &str, repaired: bool) {
    tracing::warn!(what, place, repaired, "drift detected");
    telemetry.send_modify(|telemetry| {
        let before = telemetry.drift.get(what).map_or(0, |drifted| drifted.count);
        let drifted = DriftCount { count: before + 1, place: place.to_owned(), repaired, at: Instant::now() };
        telemetry.drift.insert(what.to_owned(), drifted);
    });
}
