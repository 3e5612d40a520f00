//! The operator: the product's decisions and plan compiler, with models of its index and its registry of nodes.

mod spec;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use sluice_balance::Report;
use sluice_balance::leader::{
    BackendVotes, Ballot, Evidence, PodLosses, Sightings, Voter, disputed, holds_no_slot,
    needing_first_report, unhealthy,
};
use sluice_balance::rings::{
    Drains, LiveBackends, Rings, advance_with, draining_backends, held_backends, next_deadline,
};
use sluice_compile::{BalancerInput, ClassInput, compile};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{Maintenance, NodePlan};
use sluice_policy::{AddressPool, AddressRange, Balancer};

use crate::faults::Faults;
use crate::history::{Backends, Event, Setup};
use crate::host::Host;
use crate::network::{CLUSTER_IP, Clock, HEALTH_PORT, HostId, UID, VIP, address, host_at};
use crate::outcome::Trace;

/// The registry's waits for an agent whose stream has ended, and for one that has yet to find a new leader.
const UNREACHABLE_MS: i64 = 5_000;
const RECONNECT_MS: i64 = 35_000;

/// The leader's knowledge of one node.
#[derive(Clone, Default)]
struct Known {
    is_connected: bool,
    has_greeted: bool,
    deadline: i64,
    has_confirmed: bool,
    /// Whether each backend is healthy.
    votes: BTreeMap<IpAddr, bool>,
    report: Report,
}

impl Known {
    /// Whether the agent still has time to find this leader.
    fn is_expected(&self, now: i64) -> bool {
        !self.has_greeted && now <= self.deadline
    }
}

#[derive(Default)]
pub struct Leader {
    rings: Rings,
    pub drains: Drains,
    /// The backends that have slots or drain.
    held: BTreeSet<IpAddr>,
    plan: Arc<NodePlan>,
    /// The nodes whose plan says that they are out of service.
    cordoned: BTreeSet<HostId>,
    pub epoch: u64,
    nodes: Vec<Known>,
    spec: Option<Balancer>,
    pod_losses: PodLosses,
    /// The next plan is due at this time.
    due: i64,
}

impl Leader {
    /// Forgets everything but the committed state, and restores the votes from the plan.
    pub fn restart(&mut self, setup: &Setup, clock: &Clock) {
        let draining = draining_backends(self.drains.values().flatten());
        let targets = self
            .plan
            .balancers
            .parts
            .iter()
            .flat_map(|part| part.targets.iter().map(move |target| (part, target)));
        let votes = targets
            .map(|(part, target)| {
                (target.backend, part.is_admitted(target) || draining.contains(&target.backend))
            })
            .collect();
        self.nodes =
            vec![Known { deadline: clock.leader() + RECONNECT_MS, votes, ..Known::default() }; setup.nodes];
        (self.pod_losses, self.due) = Default::default();
    }

    pub fn plan_of(&self, host: HostId) -> Arc<NodePlan> {
        let mut plan = self.plan.clone();
        if self.cordoned.contains(&host) {
            Arc::make_mut(&mut plan).balancers.parts[0].maintenance.is_out_of_service = true;
        }
        plan
    }

    pub fn wake(&mut self) {
        self.due = 0;
    }

    pub fn forget(&mut self, host: &Host) {
        if let Some(node) = self.nodes.get_mut(host.id) {
            *node = Known::default();
        }
    }

    pub fn disconnect(&mut self, host: &Host, clock: &Clock) {
        if let Some(node) = self.nodes.get_mut(host.id).filter(|node| node.is_connected) {
            (node.is_connected, node.deadline, self.due) = (false, clock.leader() + UNREACHABLE_MS, 0);
        }
    }

    pub fn receive(&mut self, host: &Host) {
        let (Some(agent), Some(program), node) = (&host.agent, &host.program, &mut self.nodes[host.id])
        else {
            return;
        };
        node.votes.retain(|backend, healthy| {
            (node.has_greeted || *healthy) && program.has_backend(host_at(*backend))
        });
        node.votes.extend(agent.votes.iter().map(|vote| (vote.address, vote.healthy)));
        (node.is_connected, node.has_greeted, node.has_confirmed) = (true, true, program.part().is_some());
        (node.report, self.due) = (agent.report.clone(), 0);
    }

    pub fn tick(&mut self, faults: &Faults, clock: &Clock, trace: &mut Trace) {
        let (now, setup) = (clock.leader(), &faults.setup);
        if now < self.due || faults.has(Event::StopOperator) {
            return;
        }
        let balancer = spec::balancer(faults, self.spec.as_ref().map_or(&[], |spec| &spec.backends));
        if let Some(before) =
            self.spec.replace(balancer.clone()).filter(|_| setup.backends == Backends::Local)
        {
            self.pod_losses.update(&[&before], &[&balancer], now);
        }
        let votes = self.votes(now);
        let unreported = self.unreported(&balancer, now);
        let unhealthy = &self.unhealthy(&balancer, &votes) | &unreported;
        let disputed = &disputed(&unhealthy, &votes) - &unreported;
        let backends = self.backends(&balancer, &unhealthy, disputed, faults, now);
        let placement = spec::placement(&balancer, setup);
        (self.rings, self.drains) =
            advance_with(placement, &self.rings, &self.drains, &balancer, &unhealthy, &backends, now);
        self.held = held_backends(&self.rings, &self.drains);
        let ranges = vec![AddressRange { first: VIP, last: VIP, is_prefix: false }];
        let pools = [AddressPool { ranges, withdraws_empty: setup.withdraws, ..AddressPool::default() }];
        let input = BalancerInput {
            drains: &self.drains,
            unhealthy: &unhealthy | &backends.closed,
            agents: (0..setup.nodes).map(address).collect(),
            holds_udp_slots: backends.has_agentless_backend,
            health_port: if setup.backends == Backends::Local { HEALTH_PORT } else { 0 },
            is_empty: setup.is_service() && faults.ready_pods().next().is_none(),
            cluster_ip: Some(CLUSTER_IP),
            pools: &pools,
            maintenance: Maintenance {
                departed: Vec::from_iter(backends.departed),
                ..Maintenance::default()
            },
            ..BalancerInput::steady(&balancer, true, &self.rings)
        };
        let plan = compile(&ClassInput { balancers: vec![input], ..ClassInput::default() })
            .expect("one load balancer fits a plan");
        let deadlines = self.nodes.iter().map(|node| node.deadline + 1).filter(|at| *at > now);
        self.due = deadlines
            .chain(next_deadline(&self.drains, now))
            .chain(self.pod_losses.next_expiry(now))
            .min()
            .unwrap_or(i64::MAX);
        let cordoned = (0..setup.nodes).filter(|node| faults.has(Event::Cordon(*node))).collect();
        if plan != *self.plan || cordoned != self.cordoned {
            self.epoch += 1;
            self.cordoned = cordoned;
            (self.plan, self.due) = (plan.into(), 0);
            let hosts = |set: &BTreeSet<IpAddr>| Vec::from_iter(set.iter().copied().map(host_at));
            let [held, closed, unhealthy] = [&self.held, &backends.closed, &unhealthy].map(hosts);
            trace.note(
                clock.now,
                format_args!(
                    "plan {}: in use {held:?}, closed {closed:?}, unhealthy {unhealthy:?}",
                    self.epoch
                ),
            );
        }
    }

    fn votes(&self, now: i64) -> BackendVotes {
        let mut ballot = Ballot::default();
        for (host, node) in self.nodes.iter().enumerate() {
            let is_current = node.is_connected || node.is_expected(now);
            for (&backend, healthy) in &node.votes {
                let voter = if backend == address(host) { Voter::Own } else { Voter::Other };
                ballot.cast(
                    backend,
                    (!healthy).then_some(""),
                    if is_current { voter } else { Voter::Unreachable },
                );
            }
        }
        ballot.count()
    }

    fn unhealthy(&self, balancer: &Balancer, votes: &BackendVotes) -> BTreeSet<IpAddr> {
        let held = &self.held;
        let leaving =
            held.iter().filter(|held| balancer.backends.iter().all(|backend| backend.address != **held));
        unhealthy(balancer, leaving, votes, self.committed_rings(), Some(held))
    }

    /// Returns the backends that wait for their node's first report. A simulated agent sends that report with its greeting.
    fn unreported(&self, balancer: &Balancer, now: i64) -> BTreeSet<IpAddr> {
        let mut backends = needing_first_report(balancer, self.committed_rings(), Some(&self.held));
        backends
            .retain(|backend| self.nodes.get(host_at(*backend)).is_some_and(|node| node.is_expected(now)));
        backends
    }

    fn committed_rings(&self) -> Option<&Rings> {
        Some(&self.rings).filter(|rings| !rings.is_empty())
    }

    fn backends(
        &self,
        balancer: &Balancer,
        unhealthy: &BTreeSet<IpAddr>,
        disputed: BTreeSet<IpAddr>,
        faults: &Faults,
        now: i64,
    ) -> LiveBackends {
        let mut sightings = Sightings::default();
        let mut without_strays = BTreeSet::new();
        for (host, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.is_connected) {
            sightings.voters += 1;
            let report = node.report.balancers.get(UID).cloned().unwrap_or_default();
            report.silent.iter().for_each(|backend| sightings.add_silent(*backend));
            report.bypassed.iter().for_each(|backend| sightings.add_bypassed(*backend));
            for (protocol, has_strays) in [(TCP, report.has_tcp_strays), (UDP, report.has_udp_strays)] {
                if !has_strays {
                    without_strays.insert((address(host), protocol));
                }
            }
        }
        let weighted =
            BTreeSet::from_iter(balancer.backends.iter().filter(|one| one.weight > 0).map(|one| one.address));
        let listed = balancer.backends.iter().map(|backend| backend.address).chain(self.held.iter().copied());
        let reaches_pods = |backend: &IpAddr| match faults.setup.backends {
            Backends::Cluster => true,
            Backends::Local => weighted.contains(backend),
            Backends::Static | Backends::External => false,
        };
        let evidence = listed.clone().filter(reaches_pods).map(|backend| {
            let (is_silent, is_spare) = (sightings.is_silent(backend), !weighted.contains(&backend));
            let is_leaving = !balancer.backends.iter().any(|listed| listed.address == backend);
            let mut evidence = self.evidence(backend, faults, now);
            evidence.is_avoidable &= faults.setup.backends == Backends::Cluster
                && spec::placement(balancer, &faults.setup).heeds_cordon(evidence.is_in_use);
            (backend, Evidence { is_silent, is_spare, is_leaving, ..evidence })
        });
        let has_agentless_backend = faults.setup.backends == Backends::External;
        let mut live = LiveBackends::of(evidence.collect(), unhealthy, disputed, &sightings, without_strays);
        if faults.setup.backends == Backends::Local {
            live.serving.extend(faults.terminating.iter().map(|pod| address(pod.host)));
        }
        let departed = listed.filter(|backend| self.is_shutting_down(*backend, faults, now)).collect();
        LiveBackends { departed, has_agentless_backend, ..live }
    }

    fn is_shutting_down(&self, backend: IpAddr, faults: &Faults, now: i64) -> bool {
        let has_left = |node: &Known| !node.is_connected && !node.is_expected(now);
        faults.has(Event::Cordon(host_at(backend))) && self.nodes.get(host_at(backend)).is_some_and(has_left)
    }

    fn evidence(&self, backend: IpAddr, faults: &Faults, now: i64) -> Evidence {
        let node = &self.nodes[host_at(backend)];
        let expects_proxy = self.nodes.iter().any(|node| node.is_connected && node.report.has_kube_proxy);
        let failure =
            node.report.balancers.get(UID).filter(|report| {
                !report.proxy_failure.is_empty() && (expects_proxy || !report.proxy_is_absent)
            });
        let is_agent_unreachable = !node.is_connected && now > node.deadline;
        Evidence {
            is_in_use: !holds_no_slot(backend, &self.rings),
            is_new_service: self.rings.is_empty(),
            is_agent_unreachable,
            is_shutting_down: self.is_shutting_down(backend, faults, now),
            has_confirmed: (node.has_confirmed || is_agent_unreachable).then_some(node.has_confirmed),
            proxy: failure
                .map(|_| Err(String::new()))
                .or((node.report.has_kube_proxy || !expects_proxy).then_some(Ok(()))),
            has_lost_pods: self.pod_losses.is_recent(UID, backend, now),
            is_avoidable: faults.has(Event::Cordon(host_at(backend))),
            ..Evidence::default()
        }
    }
}
