//! Sends the steps of one traffic check to the agents, and gives up on agents that time out.

use std::collections::BTreeSet;
use std::time::Duration;

use sluice_distribute::CheckSteps;
use sluice_proto::v1::check_step::Action;
use sluice_proto::v1::{CheckObservation, CheckStep, TrafficFinding};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::judge;

const STEP_TIMEOUT: Duration = Duration::from_secs(15);

pub struct Agents {
    steps: CheckSteps,
    /// The nodes whose agent has timed out.
    silent: Mutex<BTreeSet<String>>,
}

/// The reason why a step has no observation.
pub struct StepError {
    pub message: String,
    pub fix: &'static str,
}

impl StepError {
    pub fn finding(self, check: &str) -> TrafficFinding {
        judge::unknown(check, self.message, self.fix)
    }
}

impl Agents {
    pub fn new(steps: CheckSteps) -> Agents {
        Agents { steps, silent: Mutex::default() }
    }

    pub async fn ask(
        &self,
        node: &str,
        action: Action,
        step: CheckStep,
    ) -> Result<CheckObservation, StepError> {
        // An agent that has timed out gets no further steps. It is only asked to close its port, without a wait for the answer.
        let is_silent = self.silent.lock().await.contains(node);
        let sent_action = if is_silent { Action::Close } else { action };
        let time_limit = if is_silent { Duration::ZERO } else { STEP_TIMEOUT };
        let step = CheckStep { node: node.to_owned(), action: sent_action.into(), ..step };

        match timeout(time_limit, self.steps.run(step)).await {
            Ok(observation) if !observation.error.is_empty() => {
                let fix = if action == Action::Listen { "choose another port with --port" } else { "" };
                Err(StepError { message: format!("{node}: {}", observation.error), fix })
            }
            Ok(observation) if !is_silent => Ok(observation),
            _ => {
                self.silent.lock().await.insert(node.to_owned());
                Err(StepError {
                    message: format!(
                        "the agent of {node} did not answer within {} s",
                        STEP_TIMEOUT.as_secs()
                    ),
                    fix: "check that the agent runs, and that its path to the operator carries full-sized packets",
                })
            }
        }
    }
}
