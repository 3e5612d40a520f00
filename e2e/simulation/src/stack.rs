//! Models what lies behind a host's eBPF program: kube-proxy with conntrack and the pods, or a server with its sockets.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::faults::{Faults, Pod};
use crate::history::{Backends, Event, Setup};
use crate::network::{Flag, HostId, SECOND, Segment, Time};
use crate::program::Socket;

/// A terminating pod accepts connections for this long.
const SHUTDOWN_TIME: Time = 3 * SECOND;
/// Conntrack forgets a UDP session after this time without a packet.
const SESSION_TIME: Time = 120 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    Answer(Pod),
    Reset,
    /// Without kube-proxy's rules, the node routes the packet back out, and the program at egress drops it.
    RoutedBack,
    None,
}

/// A connection's latest packet.
struct Tracked {
    segment: Segment,
    pod: Pod,
    at: Time,
}

#[derive(Default)]
pub struct Stack {
    /// By client port.
    connections: BTreeMap<u16, Tracked>,
    /// By sequence number.
    sessions: BTreeMap<u32, Tracked>,
    /// The pod of each client with affinity.
    affinities: BTreeMap<Ipv4Addr, Pod>,
    /// kube-proxy or the server starts at this time after a boot.
    starts_at: Time,
    pub is_running: bool,
    /// The pods in kube-proxy's rules. A boot removes the rules.
    rules: Option<Vec<Pod>>,
    syncs_at: Time,
    /// The last time at which all of those pods existed.
    was_current_at: Time,
}

impl Stack {
    pub fn starting_at(starts_at: Time) -> Stack {
        Stack { starts_at, ..Stack::default() }
    }

    pub fn tick(&mut self, host: HostId, faults: &Faults, now: Time) {
        self.is_running = now >= self.starts_at && !faults.has(Event::StopProxy(host));
        if !faults.setup.is_service() {
            let server =
                faults.pods.iter().copied().find(|pod| pod.host == host).unwrap_or(Pod { host, created: 0 });
            (self.rules, self.was_current_at) =
                (Some(Vec::from_iter(self.is_running.then_some(server))), now);
            return;
        }
        if now >= self.syncs_at
            && self.is_running
            && faults.is_online(host)
            && !faults.has(Event::StaleProxy(host))
        {
            let is_used = |pod: &Pod| faults.setup.backends == Backends::Cluster || pod.host == host;
            let pods = Vec::from_iter(faults.ready_pods().filter(is_used));
            self.sessions.retain(|_, session| pods.contains(&session.pod) && now < session.at + SESSION_TIME);
            (self.rules, self.syncs_at) = (Some(pods), now + SECOND);
        }
        if self.rules.iter().flatten().all(|pod| faults.pods.contains(pod)) {
            self.was_current_at = now;
        }
    }

    pub fn has_pod(&self) -> bool {
        self.rules.as_ref().is_some_and(|pods| !pods.is_empty())
    }

    /// Picks the pod for a new connection. Unlike kube-proxy, it skips unreachable pods, which no load balancer could avoid.
    pub fn pick(&self, host: HostId, random: u32, faults: &Faults, now: Time) -> Option<Pod> {
        let reachable =
            Vec::from_iter(self.rules.iter().flatten().filter(|pod| faults.are_linked(host, pod.host)));
        let pod = *reachable[(random as usize).checked_rem(reachable.len())?];
        (faults.pods.contains(&pod) || now < self.was_current_at + SHUTDOWN_TIME).then_some(pod)
    }

    pub fn socket(&self, port: u16, setup: &Setup) -> Socket {
        match (setup.is_service(), self.connections.contains_key(&port), self.is_running) {
            (false, true, _) => Socket::Connected,
            (false, _, true) => Socket::Listening,
            _ => Socket::None,
        }
    }

    pub fn has(&self, segment: &Segment) -> bool {
        self.connections.get(&segment.port).is_some_and(|known| known.segment.sequence == segment.sequence)
    }

    pub fn receive(&mut self, host: HostId, segment: &Segment, faults: &Faults, now: Time) -> Reply {
        let is_listed = |pod: &Pod| self.rules.iter().flatten().any(|listed| listed == pod);
        let bound = self.affinities.get(&segment.client).copied().filter(is_listed);
        // kube-proxy falls back to a terminating pod.
        let terminating = faults.terminating.iter().copied().find(|pod| pod.host == host);
        let pick = || bound.or_else(|| self.pick(host, segment.sequence, faults, now)).or(terminating);
        let pod = match segment.flag {
            Flag::Syn => pick(),
            Flag::Datagram => self.sessions.get(&segment.sequence).map(|known| known.pod).or_else(pick),
            _ if self.has(segment) => Some(self.connections[&segment.port].pod),
            _ if self.rules.is_some() => return Reply::Reset,
            _ => return Reply::RoutedBack,
        };
        let Some(pod) = pod else { return Reply::None };
        if faults.setup.has_affinity && matches!(segment.flag, Flag::Syn | Flag::Datagram) {
            self.affinities.insert(segment.client, pod);
        }
        let tracked = Tracked { segment: *segment, pod, at: now };
        match segment.flag {
            Flag::Datagram => self.sessions.insert(segment.sequence, tracked),
            _ => self.connections.insert(segment.port, tracked),
        };
        Reply::Answer(pod)
    }

    /// Ends a TCP connection that was closed or has timed out.
    pub fn remove(&mut self, port: u16) {
        self.connections.remove(&port);
    }

    pub fn clear(&mut self) {
        (self.connections, self.sessions) = Default::default();
    }
}
