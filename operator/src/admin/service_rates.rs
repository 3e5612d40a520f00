//! Keeps each node's last report on the rates of its services, for `kubectl sluice get rates`.

use std::collections::BTreeMap;
use std::time::Duration;

use sluice_distribute::Flows;
use sluice_flood::standby::{LoadReport, ServiceLoad};
use sluice_plan::Load;
use sluice_proto::v1::ServiceRate;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::time::Instant;

/// A node reports every ten seconds. Its rates are shown for this long.
const LIFETIME: Duration = Duration::from_secs(60);
/// Keeps a response below gRPC's limit.
const MAX_LISTED: usize = 10_000;

/// By node, when it has reported and what.
type Reports = BTreeMap<String, (Instant, Vec<ServiceLoad>)>;

pub struct ServiceRates(watch::Receiver<Reports>);

impl ServiceRates {
    /// Records until the result is dropped.
    pub fn record(flows: &Flows) -> ServiceRates {
        let (reports, receiver) = watch::channel(Reports::new());
        let mut batches = flows.subscribe();
        tokio::spawn(async move {
            let mut tidied_at = Instant::now();
            while !reports.is_closed() {
                let flows = match batches.recv().await {
                    Ok(flows) if !flows.batch.loads.is_empty() => flows,
                    Ok(_) | Err(RecvError::Lagged(_)) => continue,
                    Err(RecvError::Closed) => return,
                };
                let decoded = flows.batch.loads.iter().filter_map(|text| LoadReport::decode(text));
                let loads = decoded.flat_map(|report| report.loads).collect();
                reports.send_modify(|reports| {
                    reports.insert(flows.sender.clone(), (Instant::now(), loads));
                    if tidied_at.elapsed() > LIFETIME {
                        tidied_at = Instant::now();
                        reports.retain(|_, (reported_at, _)| reported_at.elapsed() < LIFETIME);
                    }
                });
            }
        });
        ServiceRates(receiver)
    }

    /// Returns the highest first.
    pub fn list(&self) -> Vec<ServiceRate> {
        let mut rates = Vec::new();
        for (node, (_, loads)) in self.0.borrow().iter().filter(|(_, (at, _))| at.elapsed() < LIFETIME) {
            rates.extend(loads.iter().map(|load| ServiceRate {
                node: node.clone(),
                address: load.rule.target.addr().to_string(),
                protocol: load.rule.protocol().into(),
                port: load.rule.traffic.port().unwrap_or_default().into(),
                counts_requests: load.rule.load() == Some(Load::Requests),
                usual: load.usual,
                highest: load.highest,
            }));
        }
        rates.sort_by_key(|rate| std::cmp::Reverse(rate.highest));
        rates.truncate(MAX_LISTED);
        rates
    }
}
