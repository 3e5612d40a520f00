//! Resolves the backends of a plan before it is applied, so that their first packets are not lost.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sluice_abi::NextHop;
use sluice_netdev::{Netlink, Unresolved};
use sluice_plan::NodePlan;
use tokio::time::{sleep, timeout};

use super::lookup::{Lookup, destinations, look_up};
use crate::datapath_thread::DatapathHandle;

/// A plan waits at most this long for the first lookups, however many backends it has.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(400);
/// After the first lookups, a plan waits at most this long for neighbours to answer.
const NEIGHBOUR_TIMEOUT: Duration = Duration::from_millis(30);
const NEIGHBOUR_POLL: Duration = Duration::from_millis(2);

/// The backends that the last plan was applied without. They do not delay the next plan.
static UNRESOLVED: Mutex<BTreeSet<IpAddr>> = Mutex::new(BTreeSet::new());

/// Adds the next hops of the plan's new backends to the data plane. Backends that are slow to resolve are left to `maintain`.
///
/// # Errors
/// The data plane's thread has ended.
pub async fn prepare(kernel: &DatapathHandle, netlink: &Netlink, plan: &NodePlan) -> anyhow::Result<()> {
    let mut missing = destinations(plan);
    if !missing.is_empty() {
        let without_hop = kernel.call(move |datapath| {
            missing.retain(|backend| !datapath.next_hops().contains_key(backend));
            missing
        });
        missing = without_hop.await?;
    }
    let new_backends = &missing - &*unresolved();
    let resolved = resolve(netlink, &new_backends).await;
    missing.retain(|backend| !resolved.contains_key(backend));
    *unresolved() = missing;
    if resolved.is_empty() {
        return Ok(());
    }
    let added = kernel.call(move |datapath| {
        let mut hops = datapath.next_hops().clone();
        hops.extend(resolved);
        datapath.set_next_hops(hops)
    });
    if let Err(error) = added.await? {
        tracing::error!(%error, "cannot set the next hops");
    }
    Ok(())
}

/// Returns the next hops for the stored plan at startup.
pub async fn known(netlink: &Netlink, plan: &NodePlan) -> BTreeMap<IpAddr, NextHop> {
    resolve(netlink, &destinations(plan)).await
}

/// Returns the hops that were found in time.
async fn resolve(netlink: &Netlink, backends: &BTreeSet<IpAddr>) -> BTreeMap<IpAddr, NextHop> {
    let mut resolved = BTreeMap::new();
    let first_lookups = look_up_all(netlink, backends.iter().copied().collect(), &mut resolved);
    let mut unanswered = timeout(LOOKUP_TIMEOUT, first_lookups).await.unwrap_or_default();
    let answers = async {
        while !unanswered.is_empty() {
            sleep(NEIGHBOUR_POLL).await;
            unanswered = look_up_all(netlink, std::mem::take(&mut unanswered), &mut resolved).await;
        }
    };
    _ = timeout(NEIGHBOUR_TIMEOUT, answers).await;
    resolved
}

/// Adds the hops that it finds to `resolved`. Returns the backends whose neighbour has not answered yet.
async fn look_up_all(
    netlink: &Netlink,
    backends: Vec<IpAddr>,
    resolved: &mut BTreeMap<IpAddr, NextHop>,
) -> Vec<IpAddr> {
    let mut unanswered = Vec::new();
    for backend in backends {
        match look_up(netlink, backend).await {
            Lookup::Found(hop) => {
                resolved.insert(backend, hop);
            }
            Lookup::Missing(Unresolved::Asked) => unanswered.push(backend),
            Lookup::Missing(_) | Lookup::Failed(_) => {}
        }
    }
    unanswered
}

fn unresolved() -> MutexGuard<'static, BTreeSet<IpAddr>> {
    UNRESOLVED.lock().unwrap_or_else(PoisonError::into_inner)
}
