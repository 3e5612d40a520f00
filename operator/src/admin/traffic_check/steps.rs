//! Leads one node and its peer through the steps of a traffic check.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::time::Duration;

use sluice_distribute::CheckSteps;
use sluice_proto::v1::check_step::Action;
use sluice_proto::v1::traffic_finding::Verdict;
use sluice_proto::v1::{CheckEndpoint, CheckObservation, CheckStep, TrafficFinding};
use tokio::time::timeout;

use super::judge::{self, FLOWS, Subject};
use super::pairs::Peer;

const STEP_TIMEOUT: Duration = Duration::from_secs(15);
/// The datagrams of each size before any rule is armed.
const CONTROL_FLOWS: u32 = 4;
/// One lost packet must not fail the challenge.
const CONNECTION_ATTEMPTS: usize = 2;

type Report<'a> = &'a (dyn Fn(TrafficFinding) + Sync);

pub async fn ask(
    steps: &CheckSteps,
    node: &str,
    action: Action,
    step: CheckStep,
) -> Result<CheckObservation, String> {
    match timeout(STEP_TIMEOUT, steps.run(CheckStep { node: node.to_owned(), action: action.into(), ..step }))
        .await
    {
        Ok(seen) if seen.error.is_empty() => Ok(seen),
        Ok(seen) => Err(format!("{node}: {}", seen.error)),
        Err(_) => Err(format!("the agent of {node} did not answer within {} s", STEP_TIMEOUT.as_secs())),
    }
}

pub struct Pair<'a> {
    steps: &'a CheckSteps,
    subject: Subject<'a>,
    token: u64,
    /// The name of the check in progress.
    stage: &'static str,
}

impl<'a> Pair<'a> {
    pub fn new(
        steps: &'a CheckSteps,
        node: &'a str,
        target: SocketAddr,
        endpoint: &'a CheckEndpoint,
        peer: Peer<'a>,
    ) -> Pair<'a> {
        let token = RandomState::new().hash_one(target);
        Pair { steps, subject: Subject { node, target, endpoint, peer }, token, stage: "control" }
    }

    pub async fn check(mut self, report: Report<'_>) {
        if let Err(reason) = self.on_node(Action::Listen, 0).await {
            return report(judge::unknown(
                self.stage,
                reason,
                "if the port is in use, choose another with --port",
            ));
        }
        if let Err(reason) = self.stages(report).await {
            report(judge::unknown(self.stage, reason, ""));
        }
        // The agent also closes the port by itself.
        _ = self.on_node(Action::Close, 0).await;
    }

    /// Stops at the first check that does not pass, because each one needs those before it.
    async fn stages(&mut self, report: Report<'_>) -> Result<(), String> {
        let passes = |finding: TrafficFinding| {
            let has_passed = finding.verdict() == Verdict::Passed;
            report(finding);
            has_passed
        };
        let usual_ms = self.on_peer(Action::Connect, 0).await?.connect_ms;
        let mut seen = self.datagrams(CONTROL_FLOWS).await?;
        if seen.small_datagrams > 0 && seen.full_datagrams == 0 {
            // The peer may have learnt a smaller path MTU by now.
            seen = self.datagrams(CONTROL_FLOWS).await?;
        }
        if !passes(self.subject.control(usual_ms, &seen)) || !self.subject.obstacle().is_none_or(passes) {
            return Ok(());
        }
        self.stage = "drop";
        self.on_node(Action::ArmDrop, 0).await?;
        if !passes(self.subject.drop(&self.datagrams(FLOWS).await?)) {
            return Ok(());
        }
        self.stage = "transmit";
        let at_peer = self.on_peer(Action::SendSyns, FLOWS).await?;
        if !passes(self.subject.transmit(&at_peer, self.on_node(Action::Count, 0).await?.dropped)) {
            return Ok(());
        }
        self.stage = "challenge";
        report(self.challenge(usual_ms.unwrap_or_default()).await?);
        Ok(())
    }

    async fn datagrams(&self, flows: u32) -> Result<CheckObservation, String> {
        self.on_peer(Action::SendDatagrams, flows).await?;
        self.on_node(Action::Count, 2 * flows).await
    }

    async fn challenge(&self, usual_ms: u32) -> Result<TrafficFinding, String> {
        self.on_node(Action::ArmChallenge, 0).await?;
        let mut finding = TrafficFinding::default();
        for _ in 0..CONNECTION_ATTEMPTS {
            let took_ms = self.on_peer(Action::Connect, 0).await?.connect_ms;
            finding =
                self.subject.challenge(usual_ms, took_ms, self.on_node(Action::Count, 0).await?.dropped);
            if finding.verdict() == Verdict::Passed {
                break;
            }
        }
        Ok(finding)
    }

    async fn on_node(&self, action: Action, count: u32) -> Result<CheckObservation, String> {
        ask(self.steps, self.subject.node, action, self.step(count)).await
    }

    async fn on_peer(&self, action: Action, count: u32) -> Result<CheckObservation, String> {
        ask(self.steps, self.subject.peer.name, action, self.step(count)).await
    }

    fn step(&self, count: u32) -> CheckStep {
        let (target, mtu) = (self.subject.target.to_string(), self.subject.peer.mtu);
        CheckStep { target, token: self.token, count, mtu, ..CheckStep::default() }
    }
}
