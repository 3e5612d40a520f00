//! Why a whole plan is not active.

use sluice_datapath::Error;
use sluice_problem::Problem;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanFailure {
    pub problem: Problem,
    /// The uid of the policy whose edit is the cause. The operator then sends a plan without that edit.
    pub policy: Option<String>,
}

impl From<Problem> for PlanFailure {
    fn from(problem: Problem) -> PlanFailure {
        PlanFailure { problem, policy: None }
    }
}

impl From<Error> for PlanFailure {
    fn from(error: Error) -> PlanFailure {
        let problem = Problem::from(&error);
        let policy = if let Error::FilterRejected { uid, .. } = error { Some(uid) } else { None };
        PlanFailure { problem, policy }
    }
}
