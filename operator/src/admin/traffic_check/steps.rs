//! Leads one node and its peer through the steps of a traffic check.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;

use sluice_proto::v1::check_step::Action;
use sluice_proto::v1::traffic_finding::Verdict;
use sluice_proto::v1::{CheckEndpoint, CheckObservation, CheckStep, TrafficFinding};

use super::agents::{Agents, StepError};
use super::judge::{FLOWS, Subject};
use super::pairs::Peer;

/// The datagrams of each size before any rule is armed.
const CONTROL_FLOWS: u32 = 4;
/// The count of a step that neither sends a number of packets nor waits for any.
const NO_PACKETS: u32 = 0;
/// One lost packet must not fail the challenge.
const CONNECTION_ATTEMPTS: usize = 2;

type Report<'a> = &'a (dyn Fn(TrafficFinding) + Sync);

pub struct Pair<'a> {
    agents: &'a Agents,
    subject: Subject<'a>,
    token: u64,
    /// The name of the check in progress.
    stage: &'static str,
}

impl<'a> Pair<'a> {
    pub fn new(
        agents: &'a Agents,
        node: &'a str,
        target: SocketAddr,
        endpoint: &'a CheckEndpoint,
        peer: Peer<'a>,
    ) -> Pair<'a> {
        let token = RandomState::new().hash_one(target);
        Pair { agents, subject: Subject { node, target, endpoint, peer }, token, stage: "control" }
    }

    pub async fn check(mut self, report: Report<'_>) {
        if let Err(error) = self.stages(report).await {
            report(error.finding(self.stage));
        }
        // The agent also closes the port by itself.
        _ = self.on_node(Action::Close, NO_PACKETS).await;
    }

    /// Stops at the first check that does not pass, because each one needs those before it.
    async fn stages(&mut self, report: Report<'_>) -> Result<(), StepError> {
        // Reports a finding, and returns whether its check has passed.
        let submit = |finding: TrafficFinding| {
            let has_passed = finding.verdict() == Verdict::Passed;
            report(finding);
            has_passed
        };

        self.on_node(Action::Listen, NO_PACKETS).await?;
        let usual_ms = self.on_peer(Action::Connect, NO_PACKETS).await?.connect_ms;
        let mut received = self.datagrams(CONTROL_FLOWS).await?;
        if received.small_datagrams > 0 && received.full_datagrams == 0 {
            // The peer may have learnt a smaller path MTU by now.
            received = self.datagrams(CONTROL_FLOWS).await?;
        }
        if !submit(self.subject.control(usual_ms, &received)) {
            return Ok(());
        }
        if let Some(obstacle) = self.subject.obstacle() {
            report(obstacle);
            return Ok(());
        }

        self.stage = "drop";
        self.on_node(Action::ArmDrop, NO_PACKETS).await?;
        let received = self.datagrams(FLOWS).await?;
        if !submit(self.subject.drop(&received)) {
            return Ok(());
        }

        self.stage = "transmit";
        let at_peer = self.on_peer(Action::SendSyns, FLOWS).await?;
        let at_node = self.on_node(Action::Count, NO_PACKETS).await?;
        if !submit(self.subject.transmit(&at_peer, at_node.dropped)) {
            return Ok(());
        }

        self.stage = "challenge";
        report(self.challenge(usual_ms.unwrap_or_default()).await?);
        Ok(())
    }

    /// Has the peer send a small and a full-sized datagram for each flow, and returns what the node has observed.
    async fn datagrams(&self, flows: u32) -> Result<CheckObservation, StepError> {
        self.on_peer(Action::SendDatagrams, flows).await?;
        self.on_node(Action::Count, 2 * flows).await
    }

    async fn challenge(&self, usual_ms: u32) -> Result<TrafficFinding, StepError> {
        self.on_node(Action::ArmChallenge, NO_PACKETS).await?;
        let mut finding = TrafficFinding::default();
        for _ in 0..CONNECTION_ATTEMPTS {
            let took_ms = self.on_peer(Action::Connect, NO_PACKETS).await?.connect_ms;
            let dropped = self.on_node(Action::Count, NO_PACKETS).await?.dropped;
            finding = self.subject.challenge(usual_ms, took_ms, dropped);
            if finding.verdict() == Verdict::Passed {
                break;
            }
        }
        Ok(finding)
    }

    async fn on_node(&self, action: Action, count: u32) -> Result<CheckObservation, StepError> {
        self.agents.ask(self.subject.node, action, self.step(count)).await
    }

    async fn on_peer(&self, action: Action, count: u32) -> Result<CheckObservation, StepError> {
        self.agents.ask(self.subject.peer.name, action, self.step(count)).await
    }

    fn step(&self, count: u32) -> CheckStep {
        CheckStep {
            target: self.subject.target.to_string(),
            token: self.token,
            count,
            mtu: self.subject.peer.mtu,
            ..CheckStep::default()
        }
    }
}
