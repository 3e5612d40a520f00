//! Models what lies behind a host's eBPF program: kube-proxy with conntrack and the pods, or a server with its sockets.

use std::collections::BTreeMap;

use rand::Rng;
use rand::rngs::StdRng;
use sluice_balance::rings::Flow;

use crate::faults::Faults;
use crate::history::{Backends, Event, Setup};
use crate::network::{Flag, HostId, SECOND, Segment, Time};
use crate::program::Socket;

/// A terminating pod accepts connections for this long.
const SHUTDOWN_TIME: Time = 3 * SECOND;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    Answer,
    Reset,
    /// Without kube-proxy's rules, the node routes the packet back out, and the program at egress drops it.
    RoutedBack,
    None,
}

#[derive(Default)]
pub struct Stack {
    /// The SYN of each connection by client port, and whether the handshake is complete.
    connections: BTreeMap<u16, (Segment, bool)>,
    /// kube-proxy or the server starts at this time after a boot.
    starts_at: Time,
    pub is_running: bool,
    /// The rollout that kube-proxy's rules reflect, and whether they have a pod. A boot removes the rules.
    rules: Option<(usize, bool)>,
    syncs_at: Time,
    offline_since: Option<Time>,
    accepts_until: Time,
}

impl Stack {
    pub fn starting_at(starts_at: Time) -> Stack {
        Stack { starts_at, ..Stack::default() }
    }

    pub fn tick(&mut self, host: HostId, faults: &Faults, random: &mut StdRng, now: Time) {
        self.is_running = now >= self.starts_at && !faults.has(Event::StopProxy(host));
        if !faults.setup.is_service() {
            self.rules = Some((0, true));
            self.accepts_until = if self.is_running { Time::MAX } else { 0 };
            return;
        }
        let endpoints =
            (faults.rollouts, faults.setup.backends == Backends::Cluster || faults.weight(host) > 0);
        if !faults.is_online(host) {
            self.offline_since.get_or_insert(now);
        } else if let Some(since) = self.offline_since.take() {
            // The watch has backed off.
            self.syncs_at = now + random.random_range(0..=(now - since).min(30 * SECOND));
        } else if self.is_running && now >= self.syncs_at {
            (self.rules, self.syncs_at) = (Some(endpoints), now + SECOND);
        }
        if self.rules == Some(endpoints) && self.has_pod() {
            self.accepts_until = now + SHUTDOWN_TIME;
        }
    }

    pub fn has_pod(&self) -> bool {
        self.rules.is_some_and(|(_, has_pod)| has_pod)
    }

    pub fn accepts(&self, now: Time) -> bool {
        now < self.accepts_until
    }

    pub fn socket(&self, port: u16, setup: &Setup) -> Socket {
        match (setup.is_service(), self.connections.contains_key(&port), self.is_running) {
            (false, true, _) => Socket::Connected,
            (false, _, true) => Socket::Listening,
            _ => Socket::None,
        }
    }

    pub fn has(&self, segment: &Segment) -> bool {
        self.connections.get(&segment.port).is_some_and(|(syn, _)| syn.sequence == segment.sequence)
    }

    /// Returns the connections that a scan of conntrack lists.
    pub fn established(&self) -> impl Iterator<Item = Flow> {
        self.connections.values().filter(|(_, is_established)| *is_established).map(|(syn, _)| syn.flow())
    }

    pub fn receive(&mut self, segment: &Segment, now: Time) -> Reply {
        match segment.flag {
            Flag::Syn if self.accepts(now) => _ = self.connections.insert(segment.port, (*segment, false)),
            Flag::Ack | Flag::Fin if self.has(segment) => {
                _ = self.connections.insert(segment.port, (*segment, true))
            }
            Flag::Ack | Flag::Fin if self.rules.is_some() => return Reply::Reset,
            Flag::Ack | Flag::Fin => return Reply::RoutedBack,
            Flag::Syn => return Reply::None,
        }
        Reply::Answer
    }

    /// Ends a connection that was closed or has timed out.
    pub fn remove(&mut self, port: u16) {
        self.connections.remove(&port);
    }
}
