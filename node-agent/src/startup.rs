//! Opens the store and the data plane, and restores the last confirmed plan before the operator is contacted.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use sluice_datapath::{Applied, Datapath, Problem};
use sluice_netdev::{Facts, Netlink};
use sluice_plan::NodePlan;
use tokio::time::timeout;

use crate::Config;
use crate::balancer::next_hops;
use crate::datapath_thread::DatapathHandle;
use crate::engine::{RestoredPlan, Started, endpoints};
use crate::host::interfaces;
use crate::plan::commit_confirm::{self};
use crate::plan::persisted::{self, PersistedPlan};
use crate::plan::schedule::now;
use crate::plan::sets::{self, Manifests};
use crate::storage::keys::{DATAPATH, DETOURS, OPERATORS};
use crate::store::{SUCCESSORS, Store};

/// With the thread of the data plane, which ends when nobody can call it any more.
pub async fn start(config: &Config) -> anyhow::Result<(Started, JoinHandle<()>)> {
    let begun = Instant::now();
    let store = Arc::new(Store::open(&config.state)?);
    let state = store.get(DATAPATH)?.unwrap_or_default();
    let (datapath, thread) = DatapathHandle::start(config.bpffs.clone(), state).await?;
    let netlink = Netlink::open()?;
    let facts = netlink.facts().await.context("reading this node's interfaces")?;
    let operators = store.get(OPERATORS)?.unwrap_or_default();
    let restored = restore(config, &store, &datapath, (&netlink, &facts), &operators).await?;
    if let Some(restored) = &restored {
        let (epoch, hash, took_ms) =
            (restored.provenance.epoch, restored.schedule.current().hash, begun.elapsed().as_millis() as u64);
        match &restored.outcome {
            Ok(applied) => {
                tracing::info!(%epoch, %hash, took_ms, "restored the stored plan");
                log_problems(applied);
            }
            Err(problem) => tracing::error!(%epoch, %hash, reason = problem.reason, "{}", problem.detail),
        }
    }
    // What was refused is so also where it was the first plan of all.
    let confirmation =
        commit_confirm::read(&store, config)?.filter(|trial| restored.is_some() || trial.until().is_none());
    Ok((Started { datapath, store, netlink, facts, operators, restored, confirmation }, thread))
}

/// The operator may be unreachable, so the log is the only place where a policy that is not enforced shows.
fn log_problems(applied: &Applied) {
    for outcome in &applied.policies {
        let (kind, name) = (&outcome.policy.kind, &outcome.policy.name);
        for Problem { reason, detail } in &outcome.problems {
            tracing::error!(reason, "{kind}/{name} of the stored plan is not fully enforced: {detail}");
        }
    }
}

/// However many backends there are, filters do not wait longer for the way to them.
const NEXT_HOP_TIMEOUT: Duration = Duration::from_millis(500);

async fn restore(
    config: &Config,
    store: &Arc<Store>,
    kernel: &DatapathHandle,
    (netlink, facts): (&Netlink, &Facts),
    operators: &[SocketAddr],
) -> anyhow::Result<Option<RestoredPlan>> {
    let Some(PersistedPlan { provenance, schedule, manifests }) = persisted::read(config, store)? else {
        let addresses = interfaces::addresses(facts, &NodePlan::default());
        kernel.call(move |datapath| datapath.set_node_addresses(addresses)).await??;
        return Ok(None);
    };
    // What has ended meanwhile is not put in force once more.
    let schedule = schedule.at(now());
    let adopted = schedule.current().plan.clone();
    let (addresses, interfaces) =
        (interfaces::addresses(facts, &adopted), interfaces::interfaces(facts, &adopted));
    let (peers, keep, successors) = (endpoints(operators), store.clone(), schedule.stored());
    // Where the program is loaded anew, as by another version of the agent, it has to know the way to the backends at once.
    let next_hops = timeout(NEXT_HOP_TIMEOUT, next_hops::known(netlink, &adopted)).await.unwrap_or_default();
    let manifests = Arc::new(manifests);
    let of_sets = manifests.clone();
    let adopt = move |datapath: &mut Datapath| -> Result<Applied, Problem> {
        datapath.set_node_addresses(addresses).map_err(|error| Problem::from(&error))?;
        datapath.set_control_peers(peers).map_err(|error| Problem::from(&error))?;
        datapath.set_next_hops(next_hops).map_err(|error| Problem::from(&error))?;
        let detours = keep.get(DETOURS).unwrap_or_default().unwrap_or_default();
        datapath.set_detours(detours).map_err(|error| Problem::from(&error))?;
        sets::offer(datapath, &keep, &adopted, &of_sets, &Manifests::new())?;
        let applied = datapath.adopt(&adopted, &interfaces).map_err(|error| Problem::from(&error))?;
        let kept = keep.update(|update| {
            update.put(&DATAPATH, datapath.state())?;
            update.put(&SUCCESSORS, &successors)
        });
        if let Err(error) = kept {
            tracing::warn!(%error, "cannot store the counter slots");
        }
        Ok(applied)
    };
    let outcome = kernel.call(adopt).await?;
    Ok(Some(RestoredPlan { provenance, schedule, manifests, outcome }))
}
