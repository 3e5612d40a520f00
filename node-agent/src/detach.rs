//! The `detach` command, which removes Sluice's programs, pins, VIPs, routes and stored plan from this node.

mod turn;

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use sluice_datapath::{Datapath, State};
use sluice_netdev::{Netlink, VipRoutes};
use tokio::time::{Instant, sleep};

use crate::args::{DetachArgs, StateDirs};
use crate::balancer::backend_setup;
use crate::plan::commit_confirm::CONFIRMATION;
use crate::steering;
use crate::storage::keys::DATAPATH;
use crate::store::{Error as StoreError, FILE, PLAN, SEAL, Store};

/// The interval between checks of whether a running agent has exited.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Removes Sluice's programs, pins, VIPs, routes, qdiscs and NIC filters, and restores the sysctls. It also deletes the stored
/// plan, so a later start enforces nothing. It prints the name of each interface. A damaged or read-only store does not stop it.
///
/// # Errors
/// Fails if the state directory is in use, because a running agent would attach again.
pub async fn detach(args: DetachArgs) -> anyhow::Result<()> {
    let StateDirs { state, bpffs } = args.dirs;
    // The store stays open to the end, so that no agent starts in between.
    let store = match open(&state, args.wait).await {
        Err(error @ StoreError::InUse { .. }) => {
            return Err(error).context("the agent must be stopped first");
        }
        Err(error) => {
            eprintln!("warning: cannot restore sysctls and NIC filters or delete the stored plan: {error}");
            None
        }
        Ok(store) => store,
    };
    if let Some(store) = &store
        && let Err(error) = delete_plan(store)
    {
        eprintln!("warning: the next start restores the stored plan, which cannot be deleted: {error}");
    }

    let netlink = Netlink::open()?;
    // The programs are detached even if an earlier step fails, because they may be locking the administrator out.
    let routes = remove_routes().await.context("removing the routes of VIPs");
    let backends = backend_setup::undo(&netlink, store.as_ref()).await;
    turn::wait(&netlink, &args.turn).await;
    detach_programs(&netlink, &bpffs).await?;
    steering::undo(&netlink.facts().await?, store.as_ref()).await?;
    routes.and(backends)?;

    if args.forget && state.exists() {
        remove_state(&state)?;
    }
    Ok(())
}

fn remove_state(state: &Path) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(state)? {
        let path = entry?.path();
        std::fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
    }
    println!("removed all state in {}", state.display());
    Ok(())
}

/// Opens the store, and waits up to `wait` for a running agent to release it. Returns `None` if no agent has ever run.
async fn open(state: &Path, wait: Duration) -> Result<Option<Store>, StoreError> {
    let deadline = Instant::now() + wait;
    while state.join(FILE).exists() {
        match Store::open(state) {
            Err(StoreError::InUse { .. }) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
            opened => return opened.map(Some),
        }
    }
    Ok(None)
}

fn delete_plan(store: &Store) -> Result<(), StoreError> {
    store.update(|update| {
        update.remove(&PLAN)?;
        update.remove(&SEAL)?;
        update.remove(&CONFIRMATION)?;
        update.remove(&DATAPATH)
    })?;
    store.save()
}

async fn remove_routes() -> anyhow::Result<()> {
    let routes = VipRoutes::open()?;
    routes.clear(None).await?;
    routes.route_to_loopback(&[].into()).await?;
    Ok(())
}

async fn detach_programs(netlink: &Netlink, bpffs: &Path) -> anyhow::Result<()> {
    if !bpffs.exists() {
        println!("nothing is attached: {} does not exist", bpffs.display());
        return Ok(());
    }
    let links = netlink.snapshot().await?.links;
    let bpffs = bpffs.to_owned();
    let detach = move || Datapath::open(bpffs, State::default())?.detach_all();
    let detached = tokio::task::spawn_blocking(detach).await??;
    for index in &detached {
        let name = links.get(index).map_or("a deleted interface", |link| link.name.as_str());
        println!("detached from {name} (index {index})");
    }
    if detached.is_empty() {
        println!("nothing is attached");
    }
    Ok(())
}
