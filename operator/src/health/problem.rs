//! The entries of the list of problems.

pub use sluice_crds::ProblemState as State;
use sluice_crds::{Condition, abridged};
use sluice_index::{ObjectKey, ServiceKey};
use sluice_problem::Reason;
use sluice_proto::v1::HealthProblem;

#[derive(Debug, Default)]
pub struct Health {
    pub readiness: Vec<Readiness>,
    pub problems: Vec<FleetProblem>,
}

/// The Ready condition of an object, a node or a Service.
#[derive(Debug)]
pub struct Readiness {
    pub subject: Subject,
    pub is_ready: bool,
    pub reason: Reason,
}

impl Health {
    /// Records a Ready condition, and returns whether it is true.
    pub(super) fn record(&mut self, subject: &Subject, ready: &Condition) -> bool {
        let is_ready = ready.status == "True";
        self.readiness.push(Readiness {
            subject: subject.clone(),
            is_ready,
            reason: Reason::named(&ready.reason),
        });
        is_ready
    }

    pub(super) fn add(&mut self, subject: &Subject, state: State, reason: Reason, message: &str) {
        self.problems.push(FleetProblem {
            subject: subject.clone(),
            state,
            reason,
            message: abridged(message).into_owned(),
        });
    }
}

#[derive(Clone, Debug)]
pub struct FleetProblem {
    pub subject: Subject,
    pub state: State,
    pub reason: Reason,
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    ApiServer,
    Checkpoint,
    /// An entry of `notifications.webhooks`.
    Webhook(String),
    /// A file, an unreadable object or a held deletion.
    Source(String),
    Object(ObjectKey),
    Service(ServiceKey),
}

impl Subject {
    /// Returns the kind, the namespace and the name.
    pub fn parts(&self) -> [&str; 3] {
        match self {
            Subject::ApiServer => ["ApiServer", "", ""],
            Subject::Checkpoint => ["Checkpoint", "", ""],
            Subject::Webhook(field) => ["Webhook", "", field],
            Subject::Source(place) => ["Source", "", place],
            Subject::Object(key) => [key.kind.name(), &key.namespace, &key.name],
            Subject::Service(key) => ["Service", &key.namespace, &key.name],
        }
    }
}

impl From<FleetProblem> for HealthProblem {
    fn from(FleetProblem { subject, state, reason, message }: FleetProblem) -> HealthProblem {
        let [kind, namespace, name] = subject.parts().map(str::to_owned);
        HealthProblem { kind, namespace, name, reason: reason.to_string(), message, state: state.to_string() }
    }
}
