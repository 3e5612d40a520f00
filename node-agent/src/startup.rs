//! Opens the store and the data plane, and restores the last confirmed plan before the operator is contacted.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use sluice_balance::forwarding::Detours;
use sluice_datapath::{Applied, Datapath, State};
use sluice_netdev::{Facts, Netlink};
use sluice_plan::{NodePlan, PolicyRef};
use sluice_problem::{Problem, Reason};
use tokio::time::timeout;

use crate::Config;
use crate::balancer::next_hops;
use crate::datapath_thread::DatapathHandle;
use crate::engine::{RestoredPlan, Started, endpoints};
use crate::host::interfaces;
use crate::host::known_devices::KnownDevices;
use crate::plan::commit_confirm::{self, Confirmation};
use crate::plan::failure::PlanFailure;
use crate::plan::manifests::Manifests;
use crate::plan::schedule::now;
use crate::plan::sets;
use crate::plan::stored::{self, PersistedPlan};
use crate::plan::unverified::{Programs, UnverifiedPlan};
use crate::storage::keys::{DATAPATH, DETOURS, OPERATORS};
use crate::store::{SUCCESSORS, Store, open_or_replace};

/// The records that the agent reads at startup.
struct Records {
    state: State,
    operators: Vec<SocketAddr>,
    plan: Option<PersistedPlan>,
    confirmation: Option<Confirmation>,
}

impl Records {
    fn read(config: &Config, store: &Store) -> crate::store::Result<Records> {
        Ok(Records {
            state: store.get(DATAPATH)?.unwrap_or_default(),
            operators: store.get(OPERATORS)?.unwrap_or_default(),
            plan: stored::read(config, store)?,
            confirmation: commit_confirm::read(store, config)?,
        })
    }
}

/// Opens the store and the data plane, and restores the stored plan.
/// Also returns the datapath thread, which ends when its last handle is dropped.
pub async fn start(config: &Config) -> anyhow::Result<(Started, JoinHandle<()>)> {
    let begun = Instant::now();
    let (store, Records { state, operators, plan, confirmation }) =
        open_or_replace(&config.state, |store| Records::read(config, store))?;
    let store = Arc::new(store);

    let (datapath, thread) = DatapathHandle::start(config.bpffs.clone(), state).await?;
    let has_booted = !datapath.call(|datapath| datapath.has_links()).await?;
    let plan = if !has_booted && sluice_datapath::runs_unsaved_plan(&config.bpffs) {
        tracing::warn!(
            "the attached programs are newer than the stored plan, so they stay until the operator sends one"
        );
        None
    } else {
        plan
    };
    let budget = config.challenges_per_second.unwrap_or(Config::FALLBACK_CHALLENGES_PER_SECOND);
    let take_turns = config.take_turns;
    datapath.call(move |datapath| datapath.set_take_turns(take_turns)).await?;
    datapath
        .call(move |datapath| datapath.reply_limits().set_budget(budget))
        .await?
        .context("setting the budget of challenges")?;

    let netlink = Netlink::open()?;
    let mut facts = netlink.facts().await.context("reading this node's interfaces")?;
    let mut devices = KnownDevices::read(&store);
    if has_booted {
        devices.note_boot();
    }
    let stored_plan = plan.as_ref().map_or_default(|stored| stored.schedule.current().plan.clone());
    devices.complete(&mut facts, &stored_plan, &store);
    let restored = restore(plan, &store, &datapath, &netlink, &facts, &operators).await?;
    if let Some(restored) = &restored {
        log_restored(restored, begun.elapsed());
    }

    // A rejection counts even without a stored plan, because the first plan of all may have been rolled back.
    let confirmation = match confirmation {
        Some(Confirmation::Pending { .. } | Confirmation::RolledBack { .. }) if restored.is_none() => None,
        other => other,
    };
    let programs = if has_booted { Programs::Gone } else { Programs::Attached };
    let unverified_plan = if restored.is_none() { UnverifiedPlan::read(&store, programs) } else { None };
    let started = Started {
        datapath,
        store,
        netlink,
        facts,
        devices,
        operators,
        restored,
        unverified_plan,
        confirmation,
        has_booted,
    };
    Ok((started, thread))
}

fn log_restored(restored: &RestoredPlan, took: Duration) {
    let epoch = restored.provenance.epoch;
    let hash = restored.schedule.current().hash;
    let took_ms = took.as_millis() as u64;
    match &restored.outcome {
        Ok(applied) => {
            tracing::info!(%epoch, %hash, took_ms, "restored the stored plan");
            log_problems(applied);
        }
        Err(PlanFailure { problem, .. }) => {
            tracing::error!(%epoch, %hash, reason = %problem.reason, "{}", problem.message)
        }
    }
}

/// Logs each policy that is not enforced. The operator may be unreachable, so the log may be the only report.
fn log_problems(applied: &Applied) {
    for outcome in &applied.policies {
        let PolicyRef { kind, name, .. } = &outcome.policy;
        let failures = outcome.problems.iter().filter(|problem| problem.reason != Reason::Pending);
        for Problem { reason, message } in failures {
            tracing::error!(%reason, "{kind}/{name} of the stored plan is not fully enforced: {message}");
        }
    }
}

/// The longest time that next hop resolution may delay the filters, however many backends there are.
const NEXT_HOP_TIMEOUT: Duration = Duration::from_millis(500);

/// Enforces the stored plan. Without one, it only gives the data plane the node's addresses.
async fn restore(
    plan: Option<PersistedPlan>,
    store: &Arc<Store>,
    kernel: &DatapathHandle,
    netlink: &Netlink,
    facts: &Facts,
    operators: &[SocketAddr],
) -> anyhow::Result<Option<RestoredPlan>> {
    let Some(PersistedPlan { provenance, schedule, manifests }) = plan else {
        let addresses = interfaces::addresses(facts, &NodePlan::default());
        kernel.call(move |datapath| datapath.set_node_addresses(addresses)).await??;
        return Ok(None);
    };

    // Filters that have expired meanwhile are not restored.
    let schedule = schedule.at(now());
    let adopted = schedule.current().plan.clone();
    let addresses = interfaces::addresses(facts, &adopted);
    let interfaces = interfaces::interfaces(facts, &adopted);
    let peers = endpoints(operators);
    let store = store.clone();
    let successors = schedule.stored();
    // A reloaded program, as after an upgrade, needs the next hops of the backends at once.
    let next_hops = timeout(NEXT_HOP_TIMEOUT, next_hops::known(netlink, &adopted)).await.unwrap_or_default();
    let manifests = Arc::new(manifests);
    let set_manifests = manifests.clone();

    let adopt = move |datapath: &mut Datapath| -> Result<Applied, PlanFailure> {
        datapath.set_node_addresses(addresses)?;
        datapath.set_control_peers(peers)?;
        datapath.set_next_hops(next_hops)?;
        let stored_detours = store.get(DETOURS).unwrap_or_default().unwrap_or_default();
        let detours = Detours::at_start(&adopted, stored_detours);
        datapath.set_detours(detours)?;
        sets::offer(datapath, &store, &adopted, &set_manifests, &Manifests::new())?;
        let applied = datapath.adopt(&adopted, &interfaces)?;

        let persist_result = store.update(|update| {
            update.put(&DATAPATH, datapath.state())?;
            update.put(&SUCCESSORS, &successors)
        });
        if let Err(error) = persist_result {
            tracing::warn!(%error, "cannot store the counter slots");
        }
        Ok(applied)
    };
    let outcome = kernel.call(adopt).await?;
    Ok(Some(RestoredPlan { provenance, schedule, manifests, outcome }))
}
