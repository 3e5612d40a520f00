//! Runs thousands of fake agents in one process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use sluice_client::fake::{FakeNode, MemoryIdentity};
use sluice_pki::{Directory, NodeName};
use sluice_plan::Hash;
use sluice_proto::v1::FlowBatch;
use tokio::time::timeout;

use super::agent::{Agent, Common, Node, Seen};
use super::curve::Curve;
use super::operator::authority;

const TIMEOUT: Duration = Duration::from_secs(180);
const TOKEN_VALIDITY: Duration = Duration::from_hours(24);

pub struct Fleet {
    pki: Directory,
    place: PathBuf,
    operator: String,
    classes: usize,
    identities: Vec<Arc<MemoryIdentity>>,
    pub common: Arc<Common>,
    agents: Vec<Agent>,
}

impl Fleet {
    /// Creates a join token for each node, but starts no agents.
    pub fn new(place: &Path, number: usize, classes: usize, operator: String) -> anyhow::Result<Fleet> {
        let pki = Directory::at(authority(place), SystemTime::now())?;
        std::fs::create_dir_all(place.join("tokens"))?;
        let fleet = Fleet {
            pki,
            place: place.to_owned(),
            operator,
            classes,
            identities: (0..number).map(|_| Arc::default()).collect(),
            common: Arc::default(),
            agents: Vec::new(),
        };
        for index in 0..number {
            let token =
                fleet.pki.tokens.token(&NodeName::parse(&name(index))?, SystemTime::now() + TOKEN_VALIDITY);
            std::fs::write(fleet.token(index), token)?;
        }
        Ok(fleet)
    }

    /// Starts all agents at once, each with its stored state if it has any.
    fn start_with(&mut self, kept: Vec<FakeNode>) {
        let node = |(index, identity): (usize, &Arc<MemoryIdentity>)| Node {
            name: name(index),
            role: index % self.classes,
            ca: self.pki.ca_file(),
            token: self.token(index),
            operator: self.operator.clone(),
            identity: identity.clone(),
        };
        let kept = kept.into_iter().chain(std::iter::repeat_with(FakeNode::default));
        let nodes = self.identities.iter().enumerate().map(node).zip(kept);
        self.agents = nodes.map(|(node, kept)| Agent::start(node, self.common.clone(), kept)).collect();
    }

    /// Replaces all agents with new ones that retain only their nodes' certificates.
    pub fn start(&mut self) {
        self.stop();
        self.start_with(Vec::new());
    }

    pub fn stop(&mut self) {
        self.agents.clear();
    }

    /// Starts all agents against `address`, measures the time until the last handshake completes, and stops them.
    pub async fn shake_hands(&mut self, address: SocketAddr) -> anyhow::Result<Duration> {
        let (start, operator) = (Instant::now(), std::mem::replace(&mut self.operator, address.to_string()));
        self.start();
        self.operator = operator;
        let all = async {
            for agent in &mut self.agents {
                agent.connected().await;
            }
        };
        timeout(TIMEOUT, all).await.context("some agents did not connect in time")?;
        let took = start.elapsed();
        self.stop();
        Ok(took)
    }

    /// Restarts every agent with its stored state.
    pub fn restart(&mut self) {
        let kept = self.agents.iter().map(Agent::kept).collect();
        self.agents.clear();
        self.start_with(kept);
    }

    /// Waits until `is_seen` holds for every agent's index and state. Returns the delays from `since`.
    pub async fn until(
        &mut self,
        since: Instant,
        is_seen: impl Fn(usize, &Seen) -> bool,
    ) -> anyhow::Result<Curve> {
        let until = tokio::time::Instant::now() + TIMEOUT;
        let mut times = Vec::with_capacity(self.agents.len());
        for (index, agent) in self.agents.iter_mut().enumerate() {
            let left = until.saturating_duration_since(tokio::time::Instant::now());
            let seen = timeout(left, agent.seen.wait_for(|seen| is_seen(index, seen))).await;
            let seen = seen.with_context(|| format!("timed out waiting for {}", name(index)))?;
            times.push(seen.context("an agent exited")?.at.saturating_duration_since(since));
        }
        Ok(Curve::new(times))
    }

    /// Returns the number of updates that each agent has received.
    pub fn updates(&self) -> Vec<u64> {
        self.agents.iter().map(|agent| agent.seen.borrow().updates).collect()
    }

    /// Returns each agent's hash of a resource.
    pub fn held(&self, key: &str) -> Vec<Option<Hash>> {
        self.agents.iter().map(|agent| agent.seen.borrow().node.applied.resources.get(key).copied()).collect()
    }

    /// Returns the bytes that each agent has received.
    pub fn received(&self) -> Vec<u64> {
        self.agents.iter().map(|agent| agent.received.load(Ordering::Relaxed)).collect()
    }

    /// Returns the bytes that each agent has sent.
    pub fn sent(&self) -> Vec<u64> {
        self.agents.iter().map(|agent| agent.sent.load(Ordering::Relaxed)).collect()
    }

    /// Drops the batch if the agent's stream is congested, as a real agent does.
    pub fn send_flows(&self, agent: usize, batch: FlowBatch) {
        _ = self.agents[agent].flows().try_send(batch);
    }

    fn token(&self, index: usize) -> PathBuf {
        self.place.join("tokens").join(name(index))
    }
}

fn name(index: usize) -> String {
    format!("node-{index}")
}
