//! The entries of the list of problems.

pub use sluice_crds::ProblemState as State;
use sluice_crds::{Condition, abridged};
use sluice_index::{ObjectKey, ServiceKey};
use sluice_proto::v1::HealthProblem;

#[derive(Debug, Default)]
pub struct Health {
    /// Whether each object, node and Service is Ready, with the condition's reason.
    pub readiness: Vec<(Subject, bool, String)>,
    pub problems: Vec<Problem>,
}

impl Health {
    /// Records a Ready condition, and returns whether it is true.
    pub(super) fn record(&mut self, subject: &Subject, ready: &Condition) -> bool {
        let is_ready = ready.status == "True";
        self.readiness.push((subject.clone(), is_ready, ready.reason.clone()));
        is_ready
    }

    pub(super) fn add(&mut self, subject: &Subject, state: State, reason: &str, message: &str) {
        self.problems.push(Problem {
            subject: subject.clone(),
            state,
            reason: reason.to_owned(),
            message: abridged(message).into_owned(),
        });
    }
}

#[derive(Clone, Debug)]
pub struct Problem {
    pub subject: Subject,
    pub state: State,
    pub reason: String,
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

impl From<Problem> for HealthProblem {
    fn from(Problem { subject, state, reason, message }: Problem) -> HealthProblem {
        let [kind, namespace, name] = subject.parts().map(str::to_owned);
        HealthProblem { kind, namespace, name, reason, message, state: state.to_string() }
    }
}
