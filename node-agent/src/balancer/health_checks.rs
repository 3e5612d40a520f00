//! Runs the health checks of the active plan, and passes their findings on.

mod exchanges;
pub(super) mod kube_proxy;
pub(super) mod routes;
mod tunnels;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sluice_client::LinkState;
use sluice_datapath::{Datapath, Detours};
use sluice_health::{Checks, Health};
use sluice_tunnel::ProbeSocket;
use tokio::sync::watch;
use tokio::time::sleep;

use super::NodeView;
use super::assessment::{Assessment, Assessor, Findings};
use super::next_hops::Paths;
use crate::datapath_thread::DatapathHandle;
use crate::storage::keys::DETOURS;
use crate::store::Store;
pub use tunnels::Tunnels;

/// The program can be attached or detached without a new plan, so its interfaces are read this often.
const POLL: Duration = Duration::from_millis(500);

pub struct Checker {
    /// The agent has found no program attached.
    pub has_booted: bool,
    pub kernel: DatapathHandle,
    pub store: Arc<Store>,
    pub view: watch::Receiver<Arc<NodeView>>,
    pub paths: watch::Receiver<Paths>,
    pub link: watch::Receiver<LinkState>,
    /// The health of each load balancer's backends, for the operator.
    pub votes: watch::Sender<Vec<Health>>,
    pub assessment: watch::Sender<Arc<Assessment>>,
    pub tunnels: watch::Sender<Tunnels>,
}

impl Checker {
    /// Runs until one of the channels closes.
    ///
    /// # Errors
    /// The data plane's thread has ended.
    pub async fn run(self) -> anyhow::Result<()> {
        let socket = open_socket(&self.kernel).await?;
        let sessions = socket.as_ref().map(ProbeSocket::sessions);
        let can_tunnel = sessions.is_some();
        self.tunnels.send_modify(|lent| lent.sessions.clone_from(&sessions));
        let ((wanted, checks), (found, results)) =
            (watch::channel(Checks::new()), watch::channel(Vec::new()));
        tokio::select! {
            result = self.follow(can_tunnel, wanted, results) => result,
            () = sluice_health::watch(checks, found, sessions) => Ok(()),
            never = receive(socket) => match never {},
        }
    }

    /// Derives the wanted checks again whenever the plan, the paths or the program's interfaces change.
    async fn follow(
        mut self,
        can_tunnel: bool,
        wanted: watch::Sender<Checks>,
        mut results: watch::Receiver<Vec<Health>>,
    ) -> anyhow::Result<()> {
        let mut installed = self.store.get(DETOURS).unwrap_or_default().unwrap_or_default();
        let (mut interfaces, mut assessor) =
            (BTreeSet::new(), Assessor::resuming(&installed, Instant::now()));
        assessor.has_booted = self.has_booted;
        let (mut is_outdated, mut has_news, mut proxies) = (true, false, 0);
        let (mut view, mut paths) = (Arc::<NodeView>::default(), Paths::default());
        loop {
            let read =
                |datapath: &mut Datapath| (datapath.attached_interfaces(), datapath.active_slots().is_some());
            let (attached, has_cni_program) = self.kernel.call(read).await?;
            has_news |= std::mem::replace(&mut assessor.has_cni_program, has_cni_program) != has_cni_program;
            if can_tunnel {
                is_outdated |= attached != interfaces;
                interfaces = attached;
            }
            if is_outdated {
                view = self.view.borrow_and_update().clone();
                paths = self.paths.borrow_and_update().clone();
                let mut checks = routes::checks(&view.plan, &paths, &interfaces);
                routes::fail_where_packets_merge(&mut checks, &view);
                checks.extend(kube_proxy::checks(&view.plan, &paths, &own_addresses(&view)));
                checks.extend(exchanges::checks(&view.plan, &paths, &interfaces));
                wanted.send_replace(checks);
                self.tunnels
                    .send_modify(|lent| (lent.paths, lent.interfaces) = (paths.clone(), interfaces.clone()));
            }
            if is_outdated || has_news || assessor.has_timers() {
                let (found, own) = (results.borrow_and_update().clone(), own_addresses(&view));
                assessor.lacks_operator = !matches!(*self.link.borrow(), LinkState::Connected(_));
                let mut findings =
                    assessor.assess(&view.plan, &wanted.borrow(), &paths, &found, &own, Instant::now());
                findings.votes.extend(exchanges::votes(&found));
                self.set_proxies(findings.proxies, &mut proxies).await?;
                self.publish(findings, &mut installed).await?;
            }
            let must_poll = !wanted.borrow().is_empty();
            let changed = tokio::select! {
                changed = self.view.changed() => changed.map(|()| (true, false)),
                changed = self.paths.changed() => changed.map(|()| (true, false)),
                changed = results.changed() => changed.map(|()| (false, true)),
                () = sleep(POLL), if must_poll => Ok((false, false)),
            };
            let Ok(changed) = changed else { return Ok(()) };
            (is_outdated, has_news) = changed;
        }
    }

    async fn set_proxies(&self, wanted: u16, installed: &mut u16) -> anyhow::Result<()> {
        if wanted != *installed {
            match self.kernel.call(move |datapath| datapath.set_proxies(wanted)).await? {
                Ok(()) => *installed = wanted,
                Err(error) => {
                    tracing::error!(%error, "cannot tell other nodes about this node's Service proxy")
                }
            }
        }
        Ok(())
    }

    /// The detours reach the kernel first, so that the node attracts no traffic that it would lose.
    async fn publish(
        &self,
        findings: Findings,
        installed: &mut BTreeMap<String, Detours>,
    ) -> anyhow::Result<()> {
        let Findings { assessment, votes, detours, .. } = findings;
        if detours != *installed {
            let wanted = detours.clone();
            match self.kernel.call(move |datapath| datapath.set_detours(wanted)).await? {
                Ok(()) => {
                    tracing::info!(balancers = detours.len(), "changed the detours around failed backends");
                    if let Err(error) = self.store.put(DETOURS, &detours) {
                        tracing::warn!(%error, "cannot store the detours");
                    }
                    *installed = detours;
                }
                Err(error) => tracing::error!(%error, "cannot set the detours around failed backends"),
            }
        }
        if *self.votes.borrow() != votes {
            self.votes.send_replace(votes);
        }
        if **self.assessment.borrow() != assessment {
            self.assessment.send_replace(Arc::new(assessment));
        }
        Ok(())
    }
}

/// Returns the node's global addresses, those of default-route interfaces first.
fn own_addresses(view: &NodeView) -> Vec<IpAddr> {
    let mut own: Vec<_> = view.facts.addresses.iter().filter(|own| own.global && !own.vip).collect();
    own.sort_by_key(|own| !view.facts.nic(own.index).is_some_and(|nic| nic.default_route));
    own.into_iter().map(|own| own.address).collect()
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
