//! Runs `kubectl sluice check --traffic`. The caller names only nodes and a port, so packets go only to enrolled nodes and their VIPs.

mod agents;
mod judge;
mod pairs;
mod steps;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use sluice_distribute::CheckSteps;
use sluice_proto::v1::check_step::Action;
use sluice_proto::v1::{CheckEndpoint, CheckObservation, CheckStep, CheckTrafficRequest, TrafficFinding};
use sluice_status::NodeState;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tonic::Status;

use crate::fleet_status::FleetStatus;
use agents::{Agents, StepError};
use pairs::{Assignment, MAX_NODES, Node};
use steps::Pair;

const TIME_LIMIT: Duration = Duration::from_secs(110);
/// The lowest port that is not privileged.
const MIN_PORT: u16 = 1024;
/// The node name of a finding that concerns no single node.
const WHOLE_FLEET: &str = "";
/// The number of agents that the leader asks at one time.
pub(super) const CONCURRENT_AGENTS: usize = 64;

pub type FindingStream = Pin<Box<dyn Stream<Item = Result<TrafficFinding, Status>> + Send>>;

#[derive(Clone)]
pub struct TrafficChecks {
    pub(super) steps: CheckSteps,
    /// An agent has one port for checks, so only one check runs at a time.
    running: Arc<Semaphore>,
}

impl TrafficChecks {
    pub fn new(steps: CheckSteps) -> TrafficChecks {
        TrafficChecks { steps, running: Arc::new(Semaphore::new(1)) }
    }

    /// Starts a check. It runs to its end even if the caller hangs up, so that it closes its ports.
    pub(super) fn start(
        &self,
        fleet: Arc<FleetStatus>,
        request: &CheckTrafficRequest,
    ) -> Result<FindingStream, Status> {
        let port = validate(request, &fleet).map_err(Status::invalid_argument)?;
        let permit = self.running.clone().try_acquire_owned();
        let permit = permit
            .map_err(|_| Status::resource_exhausted("another traffic check is running: try again shortly"))?;

        let (findings, mut receiver) = mpsc::unbounded_channel();
        let run = Run {
            agents: Agents::new(self.steps.clone()),
            fleet,
            wanted: request.nodes.clone(),
            port,
            findings,
        };
        tokio::spawn(async move {
            if timeout(TIME_LIMIT, run.check_all()).await.is_err() {
                run.report(
                    WHOLE_FLEET,
                    judge::unknown("coverage", "the check ran out of time", "check fewer nodes with --node"),
                );
            }
            drop(permit);
        });
        Ok(Box::pin(futures::stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok)))
    }
}

/// Checks the request, and returns its port.
fn validate(request: &CheckTrafficRequest, fleet: &FleetStatus) -> Result<u16, String> {
    if request.nodes.len() > MAX_NODES {
        return Err(format!(
            "{} nodes are named, and one check takes at most {MAX_NODES}",
            request.nodes.len()
        ));
    }
    if let Some(name) = request.nodes.iter().find(|name| !fleet.nodes.contains_key(*name)) {
        return Err(format!("no node is named {name:?}: see `kubectl sluice nodes`"));
    }
    let port = u16::try_from(request.port).ok().filter(|port| *port >= MIN_PORT);
    port.ok_or_else(|| format!("the port is {}: choose one from {MIN_PORT} to 65535", request.port))
}

struct Run {
    agents: Agents,
    fleet: Arc<FleetStatus>,
    wanted: Vec<String>,
    port: u16,
    findings: mpsc::UnboundedSender<TrafficFinding>,
}

impl Run {
    async fn check_all(&self) {
        let asked: Vec<_> = self.fleet.nodes.iter().map(|(name, state)| self.describe(name, state)).collect();
        let described: Vec<_> =
            futures::stream::iter(asked).buffer_unordered(CONCURRENT_AGENTS).collect().await;
        let mut nodes: Vec<Node> = described.into_iter().flatten().collect();
        nodes.sort_by(|a, b| a.name.cmp(&b.name));

        let (chosen, left_out) = pairs::choose(&nodes, &self.wanted);
        if self.wanted.is_empty() && (chosen.len() < nodes.len() || self.fleet.nodes.is_empty()) {
            self.report(WHOLE_FLEET, judge::coverage(chosen.len(), nodes.len(), &left_out));
        }
        let assignments = pairs::assign(&nodes, &chosen);
        futures::future::join_all(assignments.iter().map(|assignment| self.check_node(assignment))).await;
    }

    /// Asks an agent to describe its node. Reports a wanted node that cannot take part.
    async fn describe(&self, name: &String, state: &NodeState) -> Option<Node> {
        match self.ask_for_description(name, state).await {
            Ok(description) => Some(Node::new(name, state, description)),
            Err(error) => {
                if self.wanted.is_empty() || self.wanted.contains(name) {
                    self.report(name, error.finding("agent"));
                }
                None
            }
        }
    }

    async fn ask_for_description(
        &self,
        name: &str,
        state: &NodeState,
    ) -> Result<CheckObservation, StepError> {
        if !state.connected {
            return Err(StepError {
                message: "the agent is not connected".to_owned(),
                fix: "see `kubectl sluice nodes`",
            });
        }
        self.agents.ask(name, Action::Describe, CheckStep::default()).await
    }

    async fn check_node(&self, Assignment { node, peers }: &Assignment<'_>) {
        if node.endpoints.is_empty() {
            let fix = "select an interface with an address in an XdpProtection";
            self.report(
                &node.name,
                judge::unknown("control", "the node has no address on a protected interface", fix),
            );
        }
        for ((address, endpoint), peer) in node.endpoints.iter().zip(peers) {
            let report = |finding| {
                let peer = peer.as_ref().map_or_default(|peer| peer.name.to_owned());
                self.report(&node.name, TrafficFinding { endpoint: Some(endpoint.clone()), peer, ..finding });
            };
            match peer {
                Ok(peer) => {
                    let target = (address.addr(), self.port).into();
                    Pair::new(&self.agents, &node.name, target, endpoint, *peer).check(&report).await;
                }
                Err(obstacle) => report(judge::no_peer(*obstacle, &node.name)),
            }
        }
        self.check_tunnels(node).await;
    }

    async fn check_tunnels(&self, node: &Node) {
        let findings = match self.agents.ask(&node.name, Action::TestTunnels, CheckStep::default()).await {
            Ok(observation) => judge::balance(&observation.tunnels),
            Err(error) => vec![error.finding("balance")],
        };
        let endpoint = node
            .endpoints
            .first()
            .map(|(_, first)| CheckEndpoint { address: String::new(), ..first.clone() });
        for finding in findings {
            self.report(&node.name, TrafficFinding { endpoint: endpoint.clone(), ..finding });
        }
    }

    fn report(&self, node: &str, finding: TrafficFinding) {
        let state = self.fleet.nodes.get(node);
        let kernel = state.map_or_default(|state| pairs::kernel(state));
        let agent_version = state.map_or_default(|state| state.version.clone());
        _ = self.findings.send(TrafficFinding { node: node.to_owned(), kernel, agent_version, ..finding });
    }
}
