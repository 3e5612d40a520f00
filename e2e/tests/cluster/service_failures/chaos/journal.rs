//! Records what the history did, what Kubernetes reported and what the packets did. All times are seconds since the start.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use super::history::Node;

pub const NEVER: f64 = f64::INFINITY;

/// A state that an event has caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Partitioned(Node),
    /// From the power-off until the node's agent runs again.
    Off(Node),
    /// Like `Off`, for a node that returns without a plan.
    Replaced(Node),
    PodNetworkBroken(Node),
    Cordoned(Node),
    AgentStopped(Node),
    ProxyStopped(Node),
    /// The operator is stopped, or is being replaced.
    OperatorDown,
    ApiServerDown,
    /// Most objects are deleted.
    Pruned,
    /// The filter with the set names an interface that does not exist.
    FilterMistyped,
}

#[derive(Clone, Copy, Debug)]
pub struct Span {
    pub state: State,
    pub from: f64,
    pub until: f64,
}

/// The state of a UDP port of the nodes, according to the manifests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    Open,
    Blocked,
    /// A held deletion may keep the port blocked.
    Either,
}

#[derive(Clone, Copy, Debug)]
pub struct Intent {
    pub port: u16,
    pub wanted: Wanted,
    pub from: f64,
    /// The time at which the API server had accepted the change.
    pub applied: f64,
}

#[derive(Clone, Copy, Debug)]
pub struct Datagram {
    pub at: f64,
    pub node: Node,
    pub port: u16,
    pub has_arrived: bool,
}

/// One port of a Service.
#[derive(Clone, Debug)]
pub struct Target {
    pub service: String,
    pub vip: SocketAddr,
    pub node_port: u16,
    pub is_local: bool,
    /// The time at which the Service had the address and the port.
    pub from: f64,
    /// The time at which the Service was first Ready with this port.
    pub ready: f64,
    /// The time at which an event began to remove it.
    pub until: f64,
}

/// A request on a new connection.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub at: f64,
    /// A position in [`Entries::targets`].
    pub target: usize,
    /// The node whose node port was used, or `None` for the VIP.
    pub node: Option<Node>,
    /// The client's port.
    pub port: u16,
    pub error: Option<String>,
}

/// A request on a long-lived connection that failed or took more than a second.
#[derive(Clone, Debug)]
pub struct Interruption {
    pub target: usize,
    pub node: Option<Node>,
    pub port: u16,
    pub opened: f64,
    pub pod: String,
    /// The node whose Service proxy forwards the connection, if it is not the pod's node.
    pub carrier: Option<Node>,
    pub from: f64,
    pub until: f64,
    pub error: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Pod {
    pub node: String,
    pub scheduled: f64,
    pub deleted: f64,
}

#[derive(Clone, Debug, Default)]
pub struct Entries {
    pub nodes: &'static [Node],
    pub operator_node: Node,
    pub notes: Vec<(f64, String)>,
    pub spans: Vec<Span>,
    pub intents: Vec<Intent>,
    pub datagrams: Vec<Datagram>,
    pub targets: Vec<Target>,
    pub attempts: Vec<Attempt>,
    pub interruptions: Vec<Interruption>,
    pub held_connections: usize,
    pub pods: BTreeMap<String, Pod>,
    /// The changes of each Service's Ready condition.
    pub readiness: BTreeMap<String, Vec<(f64, bool)>>,
    /// The times at which a valid object was Stalled, with the message.
    pub stalls: Vec<(f64, String)>,
}

#[derive(Clone)]
pub struct Journal {
    started: Instant,
    entries: Arc<Mutex<Entries>>,
}

impl Journal {
    pub fn new() -> Journal {
        Journal { started: Instant::now(), entries: Arc::default() }
    }

    pub fn now(&self) -> f64 {
        self.started.elapsed().as_secs_f64()
    }

    pub fn write(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap()
    }

    pub fn read(&self) -> Entries {
        self.write().clone()
    }

    pub fn note(&self, text: String) {
        self.write().notes.push((self.now(), text));
    }

    /// Records that the state holds while `work` runs.
    pub fn during(&self, state: State, work: impl FnOnce()) {
        self.write().spans.push(Span { state, from: self.now(), until: NEVER });
        self.note(format!("begin {state:?}"));
        work();
        self.end(state);
    }

    /// Ends the oldest open span of the state. Overlapping spans then still cover the same time.
    pub fn end(&self, state: State) {
        self.note(format!("end {state:?}"));
        if let Some(span) =
            self.write().spans.iter_mut().find(|span| span.state == state && span.until == NEVER)
        {
            span.until = self.now();
        }
    }

    /// Records that `apply` changes the policy for these ports.
    pub fn intend(&self, ports: &[(u16, Wanted)], apply: impl FnOnce()) {
        let from = self.now();
        apply();
        let intent = |&(port, wanted): &(u16, Wanted)| Intent { port, wanted, from, applied: self.now() };
        self.write().intents.extend(ports.iter().map(intent));
    }

    /// Stops the traffic to a Service's port, or to all of its ports.
    pub fn retire(&self, service: &str, port: Option<u16>) {
        for target in self.write().targets.iter_mut().filter(|target| target.service == service) {
            if port.is_none_or(|port| port == target.vip.port()) {
                target.until = target.until.min(self.now());
            }
        }
    }
}

impl Entries {
    pub fn summary(&self) -> String {
        let at_vips = || self.attempts.iter().filter(|attempt| attempt.node.is_none());
        format!(
            "{} of {} new connections to VIPs failed, {} were held, {} datagrams were sent, {:.0} s",
            at_vips().filter(|attempt| attempt.error.is_some()).count(),
            at_vips().count(),
            self.held_connections,
            self.datagrams.len(),
            self.attempts.last().map_or(0.0, |attempt| attempt.at),
        )
    }
}
