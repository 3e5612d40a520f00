//! Resolves and refreshes the next hop of each backend that this node balances to, and of each router that gets its VIPs.

mod lookup;
mod prepare;
mod table;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

pub use sluice_balance::checks::{Path, Paths};
use sluice_netdev::Netlink;
use sluice_plan::NodePlan;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use self::lookup::{Lookup, destinations, look_up};
pub use self::prepare::{known, prepare};
use self::table::Unused;
use crate::datapath_thread::DatapathHandle;

/// All backends are looked up this often, which keeps the entries of quiet neighbours fresh.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
/// With many backends, a refresh waits this multiple of the last round's duration instead.
const REFRESH_BACKOFF_FACTOR: u32 = 10;
/// The shortest pause between two rounds that netlink events cause.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// Backends that are looked up before changes go to the kernel and a new plan is noticed.
const BATCH_SIZE: usize = 256;

/// Keeps the kernel's next hops and `paths` current until the plan's channel closes. `changes` signals netlink events.
///
/// # Errors
/// The data plane's thread has ended.
pub async fn maintain(
    kernel: DatapathHandle,
    netlink: Netlink,
    mut plan: watch::Receiver<Arc<NodePlan>>,
    mut changes: watch::Receiver<()>,
    paths: watch::Sender<Paths>,
) -> anyhow::Result<()> {
    let mut resolver = Resolver { kernel, netlink, paths, unused: Unused::default(), must_retry: false };
    loop {
        changes.mark_unchanged();
        let started = Instant::now();
        resolver.round(&mut plan).await?;
        let round_time = started.elapsed();
        let ended = Instant::now();

        let is_idle =
            resolver.paths.borrow().is_empty() && resolver.unused.is_empty() && !resolver.must_retry;
        let event = async {
            changes.changed().await?;
            // The pause limits lookups to half of the time, however many events arrive.
            sleep_until(ended + round_time.clamp(MIN_PAUSE, REFRESH_INTERVAL)).await;
            anyhow::Ok(())
        };
        tokio::select! {
            changed = plan.changed() => if changed.is_err() { return Ok(()) },
            Ok(()) = event, if !is_idle => {}
            () = sleep(REFRESH_INTERVAL.max(round_time * REFRESH_BACKOFF_FACTOR)), if !is_idle => {}
        }
    }
}

struct Resolver {
    kernel: DatapathHandle,
    netlink: Netlink,
    paths: watch::Sender<Paths>,
    unused: Unused,
    /// The last update did not reach the kernel.
    must_retry: bool,
}

impl Resolver {
    /// Looks up every backend once. Backends without a path go first, even if a plan adds them during the round.
    async fn round(&mut self, plans: &mut watch::Receiver<Arc<NodePlan>>) -> anyhow::Result<()> {
        let mut pending: VecDeque<IpAddr> = self.paths.borrow().keys().copied().collect();
        let mut failure = None;
        loop {
            let plan = plans.borrow_and_update().clone();
            let wanted = destinations(&plan);
            let known_paths = self.paths.borrow().clone();
            pending.retain(|backend| wanted.contains(backend) && known_paths.contains_key(backend));

            let mut batch: Vec<IpAddr> = wanted
                .iter()
                .filter(|backend| !known_paths.contains_key(backend))
                .take(BATCH_SIZE)
                .copied()
                .collect();
            let is_last_batch = batch.is_empty() && pending.len() <= BATCH_SIZE;
            if batch.is_empty() {
                batch.extend(pending.drain(..pending.len().min(BATCH_SIZE)));
            }

            let mut lookups = BTreeMap::new();
            for backend in batch {
                let lookup = look_up(&self.netlink, backend).await;
                if let Lookup::Failed(error) = &lookup {
                    failure = Some((backend, error.clone()));
                }
                lookups.insert(backend, lookup);
            }
            self.update(&plan, &wanted, lookups).await?;
            if is_last_batch {
                break;
            }
        }
        if let Some((backend, error)) = failure {
            tracing::warn!(%backend, error, "cannot look up a next hop");
        }
        Ok(())
    }

    /// Sends the changed hops to the kernel, then publishes the paths.
    async fn update(
        &mut self,
        plan: &NodePlan,
        wanted: &BTreeSet<IpAddr>,
        lookups: BTreeMap<IpAddr, Lookup>,
    ) -> anyhow::Result<()> {
        let expired = self.unused.expired(wanted, Instant::now());
        let new_lookups = lookups.clone();
        let must_retry = self.must_retry;
        // Reading and writing in one call keeps the hops that `prepare` adds meanwhile.
        let updated = self.kernel.call(move |datapath| {
            let hops = table::merge(datapath.next_hops(), &new_lookups, &expired);
            let is_needed = must_retry || hops != *datapath.next_hops();
            let result = if is_needed { datapath.set_next_hops(hops.clone()) } else { Ok(()) };
            (hops, result)
        });
        let (hops, result) = updated.await?;
        if let Err(error) = &result {
            tracing::error!(%error, "cannot set the next hops");
        }
        self.must_retry = result.is_err();
        self.unused.track(&hops, wanted, Instant::now());

        let sources = lookup::sources(&self.netlink, plan).await;
        let mut paths = BTreeMap::clone(&self.paths.borrow());
        paths.retain(|backend, _| wanted.contains(backend));
        for (backend, lookup) in lookups {
            paths.insert(backend, table::path(lookup, hops.get(&backend), &sources));
        }
        if **self.paths.borrow() != paths {
            self.paths.send_replace(Arc::new(paths));
        }
        Ok(())
    }
}
