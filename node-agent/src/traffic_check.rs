//! Runs the steps of `kubectl sluice check --traffic`. The leader chooses them, and judges the observations.

mod challenges;
mod endpoints;
mod peer;
mod target;

use std::sync::Arc;

use anyhow::{Context, bail};
use sluice_health::TunnelResult;
use sluice_netdev::Netlink;
use sluice_proto::v1::check_step::Action;
use sluice_proto::v1::traffic_finding::Verdict;
use sluice_proto::v1::{CheckObservation, CheckStep, TrafficFinding};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::balancer::{NodeView, Tunnels};
use crate::datapath_thread::DatapathHandle;
use crate::rate_bans::history::BanHistory;
use target::Target;

/// The most steps that can wait in the queue, and also the most that can run at the same time.
pub const MAX_STEPS: usize = 8;
/// The most flows of one step.
const MAX_COUNT: u32 = 32;

pub struct TrafficChecker {
    pub steps: mpsc::Receiver<CheckStep>,
    pub observed: mpsc::Sender<CheckObservation>,
    pub view: watch::Receiver<Arc<NodeView>>,
    pub tunnels: watch::Receiver<Tunnels>,
}

impl TrafficChecker {
    /// Runs until the client ends.
    pub async fn run(mut self, kernel: DatapathHandle, bans: BanHistory) -> anyhow::Result<()> {
        let mut target = Target::new(kernel.clone());
        let mut running = JoinSet::new();
        loop {
            let step = tokio::select! {
                step = self.steps.recv(), if running.len() < MAX_STEPS => step,
                Some(_) = running.join_next() => continue,
                () = target.expiry() => Some(CheckStep { action: Action::Close.into(), ..CheckStep::default() }),
            };
            let Some(step) = step else { return Ok(()) };

            let id = step.id;
            let observed = self.observed.clone();
            let report = move |result: anyhow::Result<CheckObservation>| {
                let observation = match result {
                    Ok(observation) => observation,
                    Err(error) => {
                        CheckObservation { error: format!("{error:#}"), ..CheckObservation::default() }
                    }
                };
                _ = observed.try_send(CheckObservation { id, ..observation });
            };
            let empty_observation = |()| CheckObservation::default();
            match step.action() {
                Action::Listen => report(target.listen(&step).await.map(empty_observation)),
                Action::Count => report(target.count(step.count).await),
                Action::ArmDrop => report(target.arm_drop().await.map(empty_observation)),
                Action::ArmChallenge => report(target.arm_challenge().await.map(empty_observation)),
                Action::Close => report(target.close().await.map(empty_observation)),
                _ => {
                    let work = observe(
                        step,
                        kernel.clone(),
                        bans.clone(),
                        self.view.borrow().clone(),
                        self.tunnels.borrow().clone(),
                    );
                    running.spawn(async move { report(work.await) });
                }
            }
        }
    }
}

/// Runs a step that keeps no state.
async fn observe(
    step: CheckStep,
    kernel: DatapathHandle,
    bans: BanHistory,
    view: Arc<NodeView>,
    tunnels: Tunnels,
) -> anyhow::Result<CheckObservation> {
    let count = step.count.min(MAX_COUNT);
    let target = || step.target.parse().context("the step has no target");
    let mut observation = CheckObservation::default();
    match step.action() {
        Action::Describe => {
            let (defended, is_paused) =
                kernel.call(|datapath| (datapath.defended_interfaces(), datapath.is_paused())).await?;
            observation.endpoints =
                endpoints::describe(&Netlink::open()?.facts().await?, &defended, is_paused);
            observation.has_tunnels = tunnels.exist(&view.plan);
        }
        Action::SendDatagrams => peer::send_datagrams(target()?, step.token, count, step.mtu).await?,
        Action::SendSyns => {
            let challenges = challenges::provoke(target()?, count).await?;
            observation.challenged = challenges.valid;
            observation.corrupt = challenges.corrupt;
        }
        Action::Connect => observation.connect_ms = peer::connect(target()?).await?,
        Action::TestTunnels => {
            observation.tunnels =
                tunnels.examine(&view.plan, step.id).await.into_iter().map(finding).collect()
        }
        Action::RateBans => {
            let request = step.bans.as_ref().context("the step selects no bans")?;
            observation.bans =
                Some(crate::rate_bans::answer(&kernel, &bans, request, step.count as usize).await?);
        }
        _ => bail!("the agent does not know this step: upgrade it"),
    }
    Ok(observation)
}

fn finding(examined: TunnelResult) -> TrafficFinding {
    let (verdict, message) = match examined {
        TunnelResult::Works(message) => (Verdict::Passed, message),
        TunnelResult::Fails(message) => (Verdict::Failed, message),
        TunnelResult::Unknown(message) => (Verdict::Unknown, message),
    };
    TrafficFinding { verdict: verdict.into(), message, ..TrafficFinding::default() }
}
