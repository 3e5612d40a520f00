//! Advances the control plane: the hosts, their checks and announcements, the leader and the router.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_balance::Input;
use sluice_balance::attraction::Exit;
use sluice_balance::checks::{Cause, Pong, Route};
use sluice_election::frames::{self, Message};

use crate::agent::Attempt;
use crate::faults::Faults;
use crate::history::{Event, History};
use crate::host::Host;
use crate::leader::Leader;
use crate::network::{CLUSTER_IP, Clock, HEALTH_PORT, HostId, IFINDEX, SECOND, VIP, host_at, mac};
use crate::outcome::Trace;
use crate::router::{ROUTER_MAC, Router};
use crate::stack::Stack;

const KUBE_PROXY_PORT: u16 = 10_256;
/// The Unix time at which a history starts, in seconds. A preferred node must be able to date its claim before the first one.
const START_TIME: u32 = 1_800_000_000;

pub struct Cluster {
    pub clock: Clock,
    pub faults: Faults,
    pub hosts: Vec<Host>,
    pub leader: Leader,
    pub router: Router,
    pub trace: Trace,
    random: StdRng,
}

impl Cluster {
    pub fn new(history: &History, clock: Clock, trace: Trace) -> Cluster {
        let hosts = (0..history.setup.hosts()).map(|id| Host::new(id, history.setup)).collect();
        let (leader, router) = Default::default();
        let random = StdRng::seed_from_u64(history.seed);
        let mut cluster =
            Cluster { clock, faults: Faults::at(history, 0), hosts, leader, router, trace, random };
        cluster.leader.restart(&history.setup, &clock);
        cluster.set_faults(Faults::at(history, 0));
        cluster
    }

    /// Starts and stops the processes and the machines.
    pub fn set_faults(&mut self, faults: Faults) {
        let (before, clock) = (std::mem::replace(&mut self.faults, faults), &self.clock);
        self.trace.note(clock.now, format_args!("events: {:?}", self.faults.running));
        if before.has(Event::StopOperator) {
            self.leader.restart(&before.setup, clock);
        }
        self.leader.wake();
        for host in &mut self.hosts {
            if before.has(Event::Reboot(host.id)) || self.faults.has(Event::Reboot(host.id)) {
                if before.setup.replaces_nodes {
                    *host = Host::new(host.id, before.setup);
                    self.leader.forget(host);
                }
                (host.agent, host.program) = (None, None);
                host.stack = Stack::starting_at(clock.now + self.random.random_range(0..8 * SECOND));
            }
            if let Some(agent) = &mut host.agent {
                if self.faults.has(Event::SignalAgent(host.id)) {
                    agent.node.handle(Input::Exit(Exit::Restart));
                }
                if self.faults.has(Event::StopAgent(host.id)) {
                    if host.view.is_out_of_service() {
                        self.router.end_session(host.id, clock.now + clock.skipped);
                    } else if !agent.attraction.movable.is_empty() {
                        self.router.lower_route(host.id);
                    }
                }
            }
            if !self.faults.has_agent(host.id) {
                host.agent = None;
            } else if host.agent.is_none() {
                host.start_agent(clock);
            }
        }
    }

    pub fn tick(&mut self) {
        let clock = self.clock;
        for id in 0..self.hosts.len() {
            self.hosts[id].stack.tick(id, &self.faults, clock.now);
            if let Some(mut agent) = self.hosts[id].agent.take() {
                agent.set_router(self.router.has_session(id));
                agent.run_checks(&clock, |route| self.attempt(id, route));
                self.hosts[id].agent = Some(agent);
            }
            self.hosts[id].drive(&clock, &mut self.trace);
            self.exchange_messages(id);
            self.announce(id);
        }
        self.leader.tick(&self.faults, &clock, &mut self.trace);
        if let Some(request) = self.router.request(&self.faults.setup, clock.now) {
            self.broadcast(None, &request);
        }
        if self.router.tick(&self.hosts, &self.faults, &clock) {
            self.trace.note(clock.now, format_args!("next hops: {:?}", self.router.next_hops));
        }
    }

    pub fn loses_packet(&mut self) -> bool {
        self.faults.has(Event::Loss) && self.random.random_ratio(1, 100)
    }

    fn attempt(&mut self, from: HostId, route: &Route) -> Attempt {
        let (to, port) = match route {
            Route::Ping(tunnel) | Route::Tunnel(tunnel) => (host_at(tunnel.backend), tunnel.vip.port()),
            Route::Direct(to) if to.ip() == CLUSTER_IP => {
                let pod = self.hosts[from].stack.pick(from, 0, &self.faults, self.clock.now);
                return pod
                    .map_or(Attempt::Failed(Cause::NoConnection), |_| Attempt::Passed(Pong::default()));
            }
            Route::Direct(to) if to.ip().is_loopback() || to.ip() == VIP => (from, to.port()),
            Route::Direct(to) => (host_at(to.ip()), to.port()),
            _ => return Attempt::Passed(Pong::default()),
        };
        if !self.faults.are_linked(from, to) || (from != to && self.loses_packet()) {
            return Attempt::TimedOut;
        }
        let Host { program, stack, .. } = &self.hosts[to];
        let program = program.as_ref().filter(|program| program.part().is_some());
        match (route, port) {
            (Route::Ping(_), _) => program.map_or(Attempt::TimedOut, |program| {
                let strays = program.flows.strays(self.clock.now);
                Attempt::Passed(Pong { proxies: Some(program.proxies), strays: Some(strays) })
            }),
            (Route::Tunnel(_), _)
                if to < self.faults.setup.nodes
                    && !program.is_some_and(|program| program.has_backend(to)) =>
            {
                Attempt::TimedOut
            }
            (_, HEALTH_PORT) if stack.is_running && !stack.has_pod() => Attempt::Failed(Cause::Other),
            (_, 80 | KUBE_PROXY_PORT | HEALTH_PORT) if stack.is_running => Attempt::Passed(Pong::default()),
            _ => Attempt::Failed(Cause::NoConnection),
        }
    }

    fn exchange_messages(&mut self, id: HostId) {
        let host = &mut self.hosts[id];
        let Some(agent) = &mut host.agent else { return self.leader.disconnect(host, &self.clock) };
        let is_flowing = agent.follow_stream(id, &self.faults, &mut self.random, &self.clock);
        if !agent.is_connected {
            self.leader.disconnect(host, &self.clock);
        } else if is_flowing && std::mem::take(&mut agent.has_news) {
            self.leader.receive(host);
        }
        let epoch = self.leader.epoch;
        if is_flowing && host.update.is_none() && host.view.epoch.index < epoch {
            host.update =
                Some((self.clock.now + self.random.random_range(0..300), epoch, self.leader.plan_of(id)));
        }
    }

    fn announce(&mut self, id: HostId) {
        let (Some(agent), now) = (&mut self.hosts[id].agent, self.clock.network()) else { return };
        let frames = agent.announcer.poll(now, START_TIME + (self.clock.now / SECOND) as u32);
        if agent.announcer.ran_elections_at(now) && agent.announcer.outcome().is_behind != agent.is_behind {
            agent.is_behind = !agent.is_behind;
            agent.node.handle(Input::Behind(agent.is_behind));
        }
        frames.iter().for_each(|(_, frame)| self.broadcast(Some(id), frame));
    }

    /// Delivers a frame of a host or of the router, and the replies to it.
    fn broadcast(&mut self, sender: Option<HostId>, frame: &[u8]) {
        let (message, is_for) = (frames::parse(frame), |mac: [u8; 6]| frame[0] & 1 == 1 || frame[..6] == mac);
        if let Some(Message::Advertisement { address: VIP, sender: owner }) = message
            && is_for(ROUTER_MAC)
            && sender.is_some_and(|sender| self.faults.is_online(sender))
        {
            self.router.learn(owner[5].into());
        }
        for id in (0..self.faults.setup.nodes).filter(|id| is_for(mac(*id)) && Some(*id) != sender) {
            if !sender.map_or(self.faults.is_online(id), |sender| self.faults.reaches(sender, id))
                || self.loses_packet()
            {
                continue;
            }
            let reply = match (&message, &mut self.hosts[id].agent) {
                // The kernel answers for the node's own address.
                (Some(Message::Request(request)), _) if request.target != VIP => {
                    Some(frames::reply(request, mac(id)))
                }
                (_, Some(agent)) => agent.announcer.receive(IFINDEX, frame, self.clock.network()),
                (_, None) => None,
            };
            if let Some(reply) = reply {
                self.broadcast(Some(id), &reply);
            }
        }
    }
}
