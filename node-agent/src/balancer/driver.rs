//! Drives the load balancer's state machine: feeds it the plan and the results of checks, and carries out its outputs.

mod connection_counts;
mod exchanges;
mod proxy_rules;
mod report;
mod tunnels;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use sluice_balance::attraction::{Attraction, Exit};
use sluice_balance::checks::{Checks, Health, Paths};
use sluice_balance::forwarding::Detours;
use sluice_balance::{Input, Node, Output, Programs, Report};
use sluice_client::{LinkState, Telemetry};
use sluice_tunnel::ProbeSocket;
use tokio::sync::watch;
use tokio::time::sleep_until;

use super::last_failure::LastFailure;
use super::node_view::NodeView;
use crate::datapath_thread::DatapathHandle;
use crate::storage::keys::DETOURS;
use crate::store::Store;
use crate::watched::send_if_changed;
use connection_counts::Counts;
pub use tunnels::Tunnels;

pub struct Driver {
    /// The agent has found no program attached.
    pub has_booted: bool,
    pub kernel: DatapathHandle,
    pub store: Arc<Store>,
    pub view: watch::Receiver<Arc<NodeView>>,
    pub paths: watch::Receiver<Paths>,
    pub link: watch::Receiver<LinkState>,
    /// A neighbour has newer load balancers.
    pub is_behind: watch::Receiver<bool>,
    /// Some BGP session is established.
    pub has_router: watch::Receiver<bool>,
    pub exit: watch::Receiver<Option<Exit>>,
    /// The health of each load balancer's backends, for the operator.
    pub votes: watch::Sender<Vec<Health>>,
    pub telemetry: watch::Sender<Telemetry>,
    pub attraction: watch::Sender<Arc<Attraction>>,
    pub tunnels: watch::Sender<Tunnels>,
}

/// The program that gives a Service's packets to its pods on this node.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ServiceProxy {
    #[default]
    Unknown,
    KubeProxy,
    /// A CNI has programs on the interfaces, which may replace kube-proxy.
    Cni,
}

/// The results of the driver's own tasks.
struct Observations {
    results: watch::Receiver<Vec<Health>>,
    untranslated: watch::Receiver<BTreeSet<String>>,
    counts: watch::Receiver<Counts>,
}

/// The driver's state between two events.
#[derive(Default)]
struct DriverState {
    checks: watch::Sender<Checks>,
    proxy: watch::Sender<ServiceProxy>,
    report: Report,
    /// The telemetry lacks the latest report or counts.
    has_news: bool,
    strays_failure: LastFailure,
    votes: Vec<Health>,
    /// The number of load balancers with a detour.
    bypassing: usize,
    /// `proxies` and `detours` hold the outputs that the kernel has not accepted yet.
    proxies: Option<u16>,
    detours: Option<BTreeMap<String, Detours>>,
}

impl Driver {
    /// Runs until one of the channels closes.
    ///
    /// # Errors
    /// The data plane's thread has ended.
    pub async fn run(self) -> anyhow::Result<()> {
        let socket = open_socket(&self.kernel).await?;
        let sessions = socket.as_ref().map(ProbeSocket::sessions);
        self.tunnels.send_modify(|tunnels| tunnels.sessions.clone_from(&sessions));
        let state = DriverState::default();
        let (results_sender, results) = watch::channel(Vec::new());
        let (untranslated_sender, untranslated) = watch::channel(BTreeSet::new());
        let (counts_sender, counts) = watch::channel(Counts::new());
        let checks = state.checks.subscribe();
        let rules = proxy_rules::watch(self.view.clone(), state.proxy.subscribe(), untranslated_sender);
        let connections = connection_counts::watch(self.view.clone(), state.proxy.subscribe(), counts_sender);
        tokio::select! {
            result = self.drive(state, Observations { results, untranslated, counts }) => result,
            result = rules => result,
            result = connections => result,
            () = sluice_health::watch(checks, results_sender, sessions) => Ok(()),
            never = receive(socket) => match never {},
        }
    }

    async fn drive(
        mut self,
        mut state: DriverState,
        Observations { mut results, mut untranslated, mut counts }: Observations,
    ) -> anyhow::Result<()> {
        let view = self.view.borrow_and_update().summary();
        let stored = self.store.get(DETOURS).unwrap_or_default().unwrap_or_default();
        let detours = Detours::at_start(&view.plan, stored);
        let mut node = Node::new(view, detours, self.has_booted, Instant::now());
        self.link.mark_changed();
        loop {
            // A program can be attached or detached without a new plan.
            let (programs, strays) = self.read_kernel().await?;
            let now = Instant::now();
            node.handle(Input::Programs(programs.clone()));
            match strays {
                Ok(strays) => {
                    node.handle(Input::Strays(strays));
                    state.strays_failure.note(Ok(()));
                }
                Err(error) => state.strays_failure.note(Err(error)),
            }

            self.install(&mut state).await?;
            while let Some(output) = node.poll_output(now) {
                self.apply(output, &programs, &mut state).await?;
            }
            let mut votes = state.votes.clone();
            votes.extend(exchanges::votes(&results.borrow()));
            send_if_changed(&self.votes, votes);
            send_if_changed(&state.proxy, service_proxy(&programs, &state.report));
            if std::mem::take(&mut state.has_news) {
                let services = report::encode(state.report.clone(), &counts.borrow());
                self.telemetry.send_modify(|telemetry| telemetry.services = services);
            }

            let timeout = node.next_timeout();
            let input = tokio::select! {
                changed = self.view.changed() => changed.map(|()| Input::View(self.view.borrow().summary())),
                changed = self.paths.changed() => changed.map(|()| Input::Paths(self.paths.borrow().clone())),
                changed = results.changed() => changed.map(|()| Input::Results(results.borrow().clone())),
                Ok(()) = self.link.changed() => {
                    Ok(Input::Connected(matches!(*self.link.borrow(), LinkState::Connected(_))))
                }
                Ok(()) = self.is_behind.changed() => Ok(Input::Behind(*self.is_behind.borrow())),
                Ok(()) = self.has_router.changed() => Ok(Input::Router(*self.has_router.borrow())),
                Ok(()) = untranslated.changed() => Ok(Input::Untranslated(untranslated.borrow().clone())),
                Ok(()) = self.exit.changed() => {
                    let Some(exit) = *self.exit.borrow() else { continue };
                    Ok(Input::Exit(exit))
                }
                Ok(()) = counts.changed() => {
                    state.has_news = true;
                    continue;
                }
                () = sleep_until(timeout.unwrap_or(now).into()), if timeout.is_some() => continue,
            };
            let Ok(input) = input else { return Ok(()) };
            node.handle(input);
        }
    }

    /// Returns the attached programs, and the strays that they have noted.
    async fn read_kernel(&self) -> anyhow::Result<(Programs, anyhow::Result<u64>)> {
        let can_tunnel = self.tunnels.borrow().sessions.is_some();
        self.kernel
            .call(move |datapath| {
                let programs = Programs {
                    interfaces: if can_tunnel { datapath.attached_interfaces() } else { BTreeSet::new() },
                    has_cni_program: datapath.has_cni_program(),
                };
                (programs, datapath.strays().map_err(anyhow::Error::from))
            })
            .await
    }

    async fn apply(
        &self,
        output: Output,
        programs: &Programs,
        state: &mut DriverState,
    ) -> anyhow::Result<()> {
        match output {
            Output::Checks(mut checks) => {
                let plan = self.view.borrow().plan.clone();
                let paths = self.paths.borrow().clone();
                checks.extend(exchanges::checks(&plan, &paths, &programs.interfaces));
                state.checks.send_replace(checks);
                self.tunnels.send_modify(|tunnels| {
                    tunnels.paths = paths;
                    tunnels.interfaces = programs.interfaces.clone();
                });
            }
            Output::Proxies(proxies) => state.proxies = Some(proxies),
            Output::Detours(detours) => state.detours = Some(detours),
            Output::Votes(votes) => state.votes = votes,
            Output::Report(report) => {
                state.report = report;
                state.has_news = true;
            }
            Output::Attraction(attraction) => {
                self.attraction.send_replace(Arc::from(attraction));
            }
        }
        self.install(state).await
    }

    /// Writes the pending outputs to the kernel. Those that fail stay pending.
    async fn install(&self, state: &mut DriverState) -> anyhow::Result<()> {
        if let Some(proxies) = state.proxies {
            match self.kernel.call(move |datapath| datapath.set_proxies(proxies)).await? {
                Ok(()) => state.proxies = None,
                Err(error) => {
                    tracing::error!(%error, "cannot tell other nodes about this node's Service proxy")
                }
            }
        }

        let Some(detours) = &state.detours else { return Ok(()) };
        let wanted = detours.clone();
        match self.kernel.call(move |datapath| datapath.set_detours(wanted)).await? {
            Ok(()) => {
                let bypassing = detours.values().filter(|detours| !detours.backends.is_empty()).count();
                if state.bypassing != bypassing {
                    state.bypassing = bypassing;
                    tracing::info!(balancers = bypassing, "changed the detours around failed backends");
                }
                if let Err(error) = self.store.put(DETOURS, detours) {
                    tracing::warn!(%error, "cannot store the detours");
                }
                state.detours = None;
            }
            Err(error) => tracing::error!(%error, "cannot set the detours around failed backends"),
        }
        Ok(())
    }
}

fn service_proxy(programs: &Programs, report: &Report) -> ServiceProxy {
    if programs.has_cni_program {
        ServiceProxy::Cni
    } else if report.has_kube_proxy {
        ServiceProxy::KubeProxy
    } else {
        ServiceProxy::Unknown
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

async fn receive(socket: Option<ProbeSocket>) -> ! {
    match socket {
        Some(socket) => socket.run().await,
        None => std::future::pending().await,
    }
}
