//! The Service controller, which gives each Service of type LoadBalancer an address and an XdpLoadBalancer.
//!
//! It runs on the leader and stores nothing of its own: the Services' statuses and the generated balancers record the allocations.
//! `decide` is a pure function from the cluster's state to the wanted state, and `writer` sends the difference to the API server.

mod allocate;
mod announcers;
mod backoff;
mod capacity;
mod cluster;
mod decide;
mod external_ips;
mod floods;
mod former;
mod ledger;
mod ports;
mod preferred;
mod proxy_delay;
mod request;
mod sharing;
mod status;
#[cfg(test)]
mod tests;
mod writer;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use kube::{Client, ResourceExt};
use sluice_index::Desired;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::args::ServiceArgs;
use crate::fleet_status::FleetStatus;
use announcers::Announcers;
pub use capacity::PROTECTED;
use cluster::{Assigned, Cluster};
use former::FormerAddresses;
use proxy_delay::ProxyDelay;
pub use status::READY;
use writer::Writer;

/// The pause after each pass, which combines a burst of changes into one pass.
const PAUSE: Duration = Duration::from_millis(50);
/// The controller also pauses for this multiple of the time that its decisions took, which limits its share of a core.
const PAUSE_FACTOR: u32 = 8;

#[derive(Clone)]
pub struct ServiceController {
    pub client: Client,
    pub settings: ServiceArgs,
}

impl ServiceController {
    /// Runs until it is dropped. `desired` must have been relisted since this replica became leader.
    pub async fn run(
        self,
        mut desired: watch::Receiver<Arc<Desired>>,
        mut fleet_status: watch::Receiver<Arc<FleetStatus>>,
    ) -> ! {
        let writer = Writer::new(self.client);
        let mut assigned = Assigned::new();
        let mut proxy_delay = ProxyDelay::default();
        let mut announced = floods::Announced::default();
        let mut announcers = Announcers::default();
        loop {
            let state = desired.borrow_and_update().clone();
            let fleet = fleet_status.borrow().clone();
            let mut retry_at = None;
            let mut next_pass = Instant::now();
            let floods = floods::active(&fleet);

            if let Some(cluster) = Cluster::read(&self.settings, &state, &fleet) {
                let mut decisions = decide::decide(&cluster, &assigned);
                let decided_at = Instant::now();
                assigned.clear();
                for decision in &mut decisions.services {
                    proxy_delay.apply(decision.service, &mut decision.status, decided_at);
                    assigned.insert(decision.service.uid().unwrap_or_default(), decision.reserved.clone());
                }
                let mut events = announced.update(&decisions.services, &floods);
                events.extend(announcers.update(&cluster));
                next_pass += next_pass.elapsed() * PAUSE_FACTOR;

                let write_retry_at = writer.write(decisions).await;
                let delay_ends_at = proxy_delay.end_pass(decided_at);
                retry_at = write_retry_at.into_iter().chain(delay_ends_at).min();
                writer.write_events(events).await;
            }

            sleep_until(next_pass.max(Instant::now() + PAUSE)).await;
            let former = FormerAddresses::read(&fleet);
            let needs_pass = |new: &Arc<FleetStatus>| {
                new.is_leader != fleet.is_leader
                    || new.balancers != fleet.balancers
                    || new.is_paused != fleet.is_paused
                    || new.protections != fleet.protections
                    || !floods::have_same_phases(&floods::active(new), &floods)
                    || new.pools_version != fleet.pools_version
                    || new.pools != fleet.pools
                    || FormerAddresses::read(new) != former
            };
            tokio::select! {
                Ok(()) = desired.changed() => {}
                true = async { fleet_status.wait_for(needs_pass).await.is_ok() } => {}
                () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
                else => pending().await,
            }
        }
    }
}
