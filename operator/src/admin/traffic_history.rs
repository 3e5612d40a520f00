//! Keeps the fleet's recent packet rates in memory, so that the live view has a chart from its start.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use sluice_index::Monotonic;
use sluice_proto::v1::TrafficPoint;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::clock::monotonic_now;
use crate::fleet_status::FleetStatus;

const INTERVAL: Duration = Duration::from_secs(3);
/// Fifteen minutes.
const MAX_POINTS: usize = 300;

pub struct TrafficHistory(watch::Receiver<VecDeque<(Instant, TrafficPoint)>>);

impl TrafficHistory {
    /// Records until the result is dropped.
    pub fn record(fleet_status: watch::Receiver<Arc<FleetStatus>>) -> TrafficHistory {
        let (points, receiver) = watch::channel(VecDeque::new());
        tokio::spawn(async move {
            while !points.is_closed() {
                sleep(INTERVAL).await;
                let status = fleet_status.borrow().clone();
                let point = rates(&status, monotonic_now());
                points.send_modify(|points| {
                    if points.len() == MAX_POINTS {
                        points.pop_front();
                    }
                    points.push_back((Instant::now(), point));
                });
            }
        });
        TrafficHistory(receiver)
    }

    pub fn points(&self) -> Vec<TrafficPoint> {
        let aged = |&(at, point): &(Instant, TrafficPoint)| TrafficPoint {
            age_ms: at.elapsed().as_millis().try_into().unwrap_or(u32::MAX),
            ..point
        };
        self.0.borrow().iter().map(aged).collect()
    }
}

/// Adds up the current packet rates of all nodes.
fn rates(status: &FleetStatus, now: Monotonic) -> TrafficPoint {
    let mut point =
        TrafficPoint { known: status.nodes.values().any(|node| node.connected), ..TrafficPoint::default() };
    let mut forwarded = 0.0_f64;
    let mut decapsulated = 0.0_f64;
    for node in status.nodes.values().filter(|node| node.has_rates(now)) {
        point.received += node.packets_per_second;
        forwarded += node.balanced_per_second - node.failed_per_second;
        decapsulated += node.decapsulated_per_second;
        for ((_, _, verdict), total) in &node.counters {
            match verdict.as_str() {
                "drop" => point.dropped += total.packets_per_second,
                "audited" => point.audited += total.packets_per_second,
                "redirect" => point.redirected += total.packets_per_second,
                _ => {}
            }
        }
    }
    // Both the balancer and the backend have counted these packets.
    point.received -= forwarded.min(decapsulated);
    point
}

#[cfg(test)]
mod tests {
    use sluice_status::{NodeState, Total};

    use super::*;

    #[test]
    fn only_current_reports_count() {
        let node = |last_report| {
            let mut node = NodeState::default();
            (node.connected, node.last_report, node.packets_per_second) = (true, last_report, 100.0);
            let total = Total { packets_per_second: 40.0, ..Total::default() };
            node.counters.insert(("u".into(), "flood".into(), "drop".into()), total);
            (last_report.0.to_string(), Arc::new(node))
        };
        let mut status = FleetStatus::default();
        assert!(!rates(&status, Monotonic(0)).known);
        status.nodes = [0, 9_000, 9_500].map(Monotonic).map(node).into();
        let point = rates(&status, Monotonic(10_000));
        assert_eq!((point.known, point.received, point.dropped), (true, 200.0, 80.0));
    }

    #[test]
    fn a_balanced_packet_counts_once_in_the_history() {
        let node = |(name, received, balanced, decapsulated): (&str, f64, f64, f64)| {
            let mut node = NodeState::default();
            (node.packets_per_second, node.balanced_per_second) = (received, balanced);
            (node.connected, node.decapsulated_per_second) = (true, decapsulated);
            (name.to_owned(), Arc::new(node))
        };
        let mut status = FleetStatus::default();
        assert!(!rates(&status, Monotonic(0)).known);
        status.nodes = [("edge", 300.0, 300.0, 0.0), ("web", 400.0, 0.0, 300.0)].map(node).into();
        assert_eq!(rates(&status, Monotonic(0)).received, 400.0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_history_covers_fifteen_minutes() {
        let (_status, receiver) = watch::channel(Arc::default());
        let history = TrafficHistory::record(receiver);
        sleep(Duration::from_secs(3_601)).await;
        let points = history.points();
        assert_eq!((points.len(), points[0].age_ms), (MAX_POINTS, 898_000));
    }
}
