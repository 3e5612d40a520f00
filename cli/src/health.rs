//! Formats the operator's list of problems, which `status`, `nodes`, `check`, `top` and `ui` share.

use serde_json::{Value, json};
use sluice_crds::{printable, reason};
use sluice_proto::v1::HealthProblem;

/// Returns `KIND/NAMESPACE/NAME` without its empty parts.
pub fn subject(HealthProblem { kind, namespace, name, .. }: &HealthProblem) -> String {
    let parts = [kind, namespace, name].map(String::as_str).into_iter().filter(|part| !part.is_empty());
    printable(&Vec::from_iter(parts).join("/")).into_owned()
}

pub fn line(problem: &HealthProblem) -> String {
    printable(&format!("{}: {}: {}", subject(problem), problem.reason, problem.message)).into_owned()
}

/// Leaves out the problems that only follow from another one.
pub fn causes(problems: &[HealthProblem]) -> impl Iterator<Item = &HealthProblem> {
    problems.iter().filter(|problem| problem.state != "secondary")
}

/// Whether the operator also sends the problem as a line of `ListPoliciesResponse::problems`.
pub fn is_of_source(problem: &HealthProblem) -> bool {
    problem.kind == "Source" || problem.reason == reason::EPOCH_AHEAD
}

pub fn structured(HealthProblem { kind, namespace, name, reason, message, state }: &HealthProblem) -> Value {
    json!({"kind": kind, "namespace": namespace, "name": name, "reason": reason, "message": message, "state": state})
}
