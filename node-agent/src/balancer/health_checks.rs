//! Runs the backend health checks of the active plan.

mod routes;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use sluice_health::{Checks, Health};
use sluice_plan::NodePlan;
use sluice_tunnel::ProbeSocket;
use tokio::sync::watch;
use tokio::time::sleep;

use super::next_hops::Paths;
use crate::datapath_thread::DatapathHandle;

/// The program can be attached or detached without a new plan, so its interfaces are read this often.
const INTERFACE_POLL: Duration = Duration::from_millis(500);

/// Publishes the backends' health in `found` until one of the channels closes.
///
/// # Errors
/// The data plane's thread has ended.
pub async fn run(
    kernel: DatapathHandle,
    plan: watch::Receiver<Arc<NodePlan>>,
    paths: watch::Receiver<Paths>,
    found: watch::Sender<Vec<Health>>,
) -> anyhow::Result<()> {
    let socket = open_socket(&kernel).await?;
    let sessions = socket.as_ref().map(ProbeSocket::sessions);
    let can_tunnel = sessions.is_some();
    let (wanted, checks) = watch::channel(Checks::new());
    tokio::select! {
        result = follow(kernel, plan, paths, can_tunnel, wanted) => result,
        () = sluice_health::watch(checks, found, sessions) => Ok(()),
        never = receive(socket) => match never {},
    }
}

async fn open_socket(kernel: &DatapathHandle) -> anyhow::Result<Option<ProbeSocket>> {
    let registry = match kernel.call(|datapath| datapath.probes()).await? {
        Ok(registry) => registry,
        Err(error) => {
            tracing::warn!(%error, "cannot open the table of health checks, so they bypass the tunnel");
            return Ok(None);
        }
    };
    let socket = ProbeSocket::open(registry).inspect_err(|error| {
        tracing::warn!(
            %error,
            "cannot open a packet socket, so health checks bypass the tunnel; give the agent CAP_NET_RAW"
        );
    });
    Ok(socket.ok())
}

async fn receive(socket: Option<ProbeSocket>) -> Infallible {
    match socket {
        Some(socket) => socket.run().await,
        None => std::future::pending().await,
    }
}

/// Derives the wanted checks again whenever the plan, the paths or the program's interfaces change.
async fn follow(
    kernel: DatapathHandle,
    mut plan: watch::Receiver<Arc<NodePlan>>,
    mut paths: watch::Receiver<Paths>,
    can_tunnel: bool,
    wanted: watch::Sender<Checks>,
) -> anyhow::Result<()> {
    let mut interfaces = BTreeSet::new();
    let mut is_outdated = true;
    loop {
        if can_tunnel {
            let now = kernel.call(|datapath| datapath.attached_interfaces()).await?;
            is_outdated |= now != interfaces;
            interfaces = now;
        }
        if is_outdated {
            let (plan, paths) = (plan.borrow_and_update().clone(), paths.borrow_and_update().clone());
            wanted.send_replace(routes::checks(&plan, &paths, &interfaces));
        }
        let must_poll = can_tunnel && !wanted.borrow().is_empty();
        let changed = tokio::select! {
            changed = plan.changed() => changed.map(|()| true),
            changed = paths.changed() => changed.map(|()| true),
            () = sleep(INTERFACE_POLL), if must_poll => Ok(false),
        };
        let Ok(changed) = changed else { return Ok(()) };
        is_outdated = changed;
    }
}
