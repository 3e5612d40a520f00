//! Formats the operator's list of problems, which `status`, `nodes`, `check`, `top` and `ui` share.

pub mod causes;

use std::fmt;

use serde_json::{Value, json};
use sluice_crds::{Kind, ProblemState, abridged, printable};
use sluice_index::ServiceKey;
use sluice_policy::short_list;
use sluice_problem::Reason;
use sluice_proto::v1::{HealthProblem, PolicyStatus};

use causes::Cause;

/// The number of subjects or affected policies that a cause names.
const MAX_NAMED: usize = 3;
const SERVICE: &str = "Service";
const SOURCE: &str = "Source";

/// An object, a node, a file or a part of the operator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl Subject {
    pub fn of(HealthProblem { kind, namespace, name, .. }: &HealthProblem) -> Subject {
        Subject { kind: kind.clone(), namespace: namespace.clone(), name: name.clone() }
    }

    pub fn of_policy(PolicyStatus { kind, namespace, name, .. }: &PolicyStatus) -> Subject {
        Subject { kind: kind.clone(), namespace: namespace.clone(), name: name.clone() }
    }

    pub fn node(name: &str) -> Subject {
        Subject { kind: Kind::XdpNode.to_string(), namespace: String::new(), name: name.to_owned() }
    }

    pub fn is_service(&self) -> bool {
        self.kind == SERVICE
    }

    /// Whether it is a file, an unreadable object or a held deletion.
    pub fn is_source(&self) -> bool {
        self.kind == SOURCE
    }

    /// Whether the operator has generated this load balancer for this Service.
    fn is_service_of(&self, balancer: &Subject) -> bool {
        self.is_service()
            && ServiceKey::of_generated_name(&balancer.namespace, &balancer.name)
                == Some(ServiceKey::new(&self.namespace, &self.name).shortened())
    }
}

/// Writes `KIND/NAMESPACE/NAME` without its empty parts. A place in the source stands alone.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_source() { "" } else { &self.kind };
        let parts = [kind, &self.namespace, &self.name].into_iter().filter(|part| !part.is_empty());
        f.write_str(&printable(&Vec::from_iter(parts).join("/")))
    }
}

pub fn name_some<'a>(subjects: impl IntoIterator<Item = &'a Subject>) -> String {
    short_list(subjects, MAX_NAMED, ", ")
}

/// A state that this CLI does not know counts as a failure.
pub fn state(problem: &HealthProblem) -> ProblemState {
    problem.state.parse().unwrap_or(ProblemState::Failed)
}

pub fn line(problem: &HealthProblem) -> String {
    format!("{}: {}: {}", Subject::of(problem), problem.reason, printable(&abridged(&problem.message)))
}

pub fn cause_line(cause: &Cause) -> String {
    let subjects = name_some(&cause.subjects);
    // Each validation error begins with its object's name.
    let message = cause.message.replace(&format!("{subjects}: "), "");
    format!("{subjects}: {}: {}", cause.reason, printable(&abridged(&message)))
}

/// Whether the operator also sends the cause as a line of `ListPoliciesResponse::problems`.
pub fn is_unapplied_source(cause: &Cause) -> bool {
    let is_invalid_source = cause.reason == Reason::Invalid && cause.subjects.iter().all(Subject::is_source);
    is_invalid_source || cause.reason == Reason::EpochAhead
}

pub fn structured(HealthProblem { kind, namespace, name, reason, message, state }: &HealthProblem) -> Value {
    json!({"kind": kind, "namespace": namespace, "name": name, "reason": reason, "message": message, "state": state})
}
