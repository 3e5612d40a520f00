//! Reduces the operator's problems to their causes. Each cause appears once, with the objects that it affects.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use sluice_crds::{Kind, ProblemState};
use sluice_problem::{Problem, Reason};
use sluice_proto::v1::{FailingNode, HealthProblem, ListPoliciesResponse, PolicyStatus};

use super::{Subject, state};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Error,
    Warning,
    /// A change is on its way to the nodes.
    Waiting,
}

#[derive(Clone, Debug)]
pub struct Cause {
    pub severity: Severity,
    /// The objects, nodes or files that have the fault. They are all of one kind.
    pub subjects: Vec<Subject>,
    pub reason: Reason,
    pub message: String,
    /// The policies that do not work as written because of it.
    pub affected: BTreeSet<Subject>,
}

/// Returns the worst cause first.
pub fn of(response: &ListPoliciesResponse) -> Vec<Cause> {
    let mut causes = Causes::default();
    let policies = response.policies.iter().map(|policy| (Subject::of_policy(policy), policy));
    let policies: BTreeMap<Subject, &PolicyStatus> = policies.collect();

    for problem in response.health.iter().filter(|problem| state(problem) != ProblemState::Secondary) {
        let subject = Subject::of(problem);
        let failing = policies.get(&subject).into_iter().flat_map(|policy| &policy.failing);
        let rejections = Vec::from_iter(failing.filter(|node| is_rejection(node)));
        if state(problem) == ProblemState::Rejected && !rejections.is_empty() {
            for FailingNode { node, reason, message } in rejections {
                causes
                    .add(Severity::Error, Subject::node(node), reason, message)
                    .affected
                    .insert(subject.clone());
            }
        } else {
            causes.add(severity(problem), subject, &problem.reason, &problem.message);
        }
    }

    for (subject, policy) in policies {
        causes.attribute(subject, policy, response.holds_deletion);
    }
    let mut causes = without_consequences(without_repetitions(with_failed_checks(causes.list)));
    causes.sort_by_key(|cause| (cause.severity, is_advice(cause)));
    causes
}

/// Moves the warning about a load balancer's failed checks into its error, which it explains.
fn with_failed_checks(mut causes: Vec<Cause>) -> Vec<Cause> {
    let is_failed_check =
        |cause: &mut Cause| cause.severity == Severity::Warning && cause.reason == Reason::ChecksFailing;
    for warning in Vec::from_iter(causes.extract_if(.., is_failed_check)) {
        let is_explained = |cause: &&mut Cause| {
            cause.reason == Reason::NoHealthyBackends && cause.subjects == warning.subjects
        };
        match causes.iter_mut().find(is_explained) {
            Some(error) => error.message = warning.message,
            None => causes.push(warning),
        }
    }
    causes
}

/// Removes the warnings that an error already states, and the errors of a mitigation that its protection has too.
fn without_repetitions(causes: Vec<Cause>) -> Vec<Cause> {
    let is_of = |cause: &Cause, kind: Kind| cause.subjects.iter().all(|subject| subject.kind == kind.name());
    let repeats = |cause: &Cause, error: &Cause| {
        let has_its_subjects = cause.subjects.iter().all(|subject| error.subjects.contains(subject));
        let is_pause_of_node = cause.reason == Reason::Paused && is_of(error, Kind::XdpNode);
        let is_repeated_warning =
            cause.severity == Severity::Warning && (has_its_subjects || is_pause_of_node);
        is_repeated_warning || (is_of(cause, Kind::XdpMitigation) && is_of(error, Kind::XdpProtection))
    };
    let errors = Vec::from_iter(causes.iter().filter(|cause| cause.severity == Severity::Error));
    let is_new =
        |cause: &&Cause| !errors.iter().any(|error| error.reason == cause.reason && repeats(cause, error));
    causes.iter().filter(is_new).cloned().collect()
}

/// Lists a set whose file is unreadable, and a filter that waits for such a set, as affected by the first cause.
fn without_consequences(mut causes: Vec<Cause>) -> Vec<Cause> {
    // Files come before sets, and sets before filters.
    for reason in [Reason::UnreadList, Reason::LastGood, Reason::UnknownSet] {
        let consequences = Vec::from_iter(causes.extract_if(.., |cause| cause.reason == reason));
        for consequence in consequences {
            match causes.iter_mut().find(|cause| leads_to(cause, &consequence)) {
                Some(cause) => {
                    cause.affected.extend(consequence.subjects.into_iter().chain(consequence.affected))
                }
                None => causes.push(consequence),
            }
        }
    }
    causes
}

/// Whether `consequence` quotes the error of a file, or names a set that `cause` has made unusable.
fn leads_to(cause: &Cause, consequence: &Cause) -> bool {
    if cause.severity != Severity::Error {
        return false;
    }
    if consequence.reason != Reason::UnknownSet {
        return cause.subjects.iter().all(Subject::is_source) && consequence.message.contains(&cause.message);
    }
    let mut sets =
        cause.subjects.iter().chain(&cause.affected).filter(|set| set.kind == Kind::XdpAddressSet.name());
    sets.any(|set| consequence.message.split([' ', ',', '"']).any(|word| word == set.name))
}

#[derive(Default)]
struct Causes {
    list: Vec<Cause>,
    /// The position of each cause, by the kind of its subjects, its reason and its message.
    positions: HashMap<(String, Reason, String), usize>,
    /// The subjects that have a cause of their own, other than a warning.
    explained: BTreeSet<Subject>,
}

impl Causes {
    fn add(&mut self, severity: Severity, subject: Subject, reason: &str, message: &str) -> &mut Cause {
        let Problem { reason, message } = Problem::received(reason, message);
        if severity != Severity::Warning {
            self.explained.insert(subject.clone());
        }
        let key = (subject.kind.clone(), reason, message.clone());
        let position = *self.positions.entry(key).or_insert(self.list.len());
        if position == self.list.len() {
            self.list.push(Cause {
                severity,
                subjects: Vec::new(),
                reason,
                message,
                affected: BTreeSet::new(),
            });
        }
        let cause = &mut self.list[position];
        if !cause.subjects.contains(&subject) {
            cause.subjects.push(subject);
        }
        cause
    }

    /// Adds the policy to the causes that affect it. A policy that is not Ready for any other reason is a cause itself.
    fn attribute(&mut self, subject: Subject, policy: &PolicyStatus, holds_deletion: bool) {
        let is_held = holds_deletion && Reason::named(&policy.reason) == Reason::MassDeletion;
        let mut is_explained = is_held || self.explained.contains(&subject);
        let unserved = policy.failing.iter().filter(|node| !is_rejection(node));
        let unserved = Vec::from_iter(unserved.map(|failing| Subject::node(&failing.node)));
        for cause in self.list.iter_mut().filter(|cause| cause.severity == Severity::Error) {
            if cause.reason.is_node_fault() && unserved.iter().any(|node| cause.subjects.contains(node)) {
                cause.affected.insert(subject.clone());
            }
            is_explained |= cause.affected.contains(&subject);
        }

        // A Service's own condition stands for that of its load balancer.
        let has_service_cause = subject.kind == Kind::XdpLoadBalancer.name()
            && self.explained.iter().any(|other| other.is_service_of(&subject));
        if policy.ready != "True" && !is_explained && !has_service_cause {
            let is_progress = [Reason::Pending, Reason::RollingOut].contains(&Reason::named(&policy.reason));
            let severity = if is_progress { Severity::Waiting } else { Severity::Error };
            self.add(severity, subject, &policy.reason, &policy.message);
        }
    }
}

fn severity(problem: &HealthProblem) -> Severity {
    let has_stopped = [Reason::Halted, Reason::RolledBack].contains(&Reason::named(&problem.reason));
    match state(problem) {
        ProblemState::Warning => Severity::Warning,
        ProblemState::Pending if !has_stopped => Severity::Waiting,
        _ => Severity::Error,
    }
}

fn is_rejection(failing: &FailingNode) -> bool {
    !Reason::named(&failing.reason).is_node_fault()
}

/// Whether it is a remark on a filter's rules. Those can stay for months, so they follow the warnings about faults.
fn is_advice(cause: &Cause) -> bool {
    cause.severity == Severity::Warning
        && cause.subjects.iter().all(|subject| subject.kind == Kind::XdpFilter.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(name: &str, why: &str, failing: &[(&str, &str)]) -> PolicyStatus {
        let failing = failing.iter().map(|(node, why)| FailingNode {
            node: (*node).to_owned(),
            reason: (*why).to_owned(),
            message: format!("because of {why}"),
        });
        PolicyStatus {
            kind: "XdpFilter".to_owned(),
            name: name.to_owned(),
            ready: "False".to_owned(),
            reason: why.to_owned(),
            failing: failing.collect(),
            ..PolicyStatus::default()
        }
    }

    fn problem(kind: &str, name: &str, state: ProblemState, why: &str) -> HealthProblem {
        HealthProblem {
            kind: kind.to_owned(),
            name: name.to_owned(),
            state: state.to_string(),
            reason: why.to_owned(),
            ..HealthProblem::default()
        }
    }

    fn summary(policies: Vec<PolicyStatus>, health: Vec<HealthProblem>) -> Vec<String> {
        let names =
            |subjects: Vec<&Subject>| Vec::from_iter(subjects.iter().map(|subject| &*subject.name)).join(",");
        let causes = of(&ListPoliciesResponse { policies, health, ..ListPoliciesResponse::default() });
        let line = |cause: &Cause| {
            let subjects = names(cause.subjects.iter().collect());
            format!("{subjects} {} [{}]", cause.reason, names(cause.affected.iter().collect()))
        };
        causes.iter().map(line).collect()
    }

    #[test]
    fn stopped_agents_are_one_cause_for_all_policies() {
        let down = [("a", "Unreachable"), ("b", "Unreachable")];
        let policies = ["f", "g"].map(|name| filter(name, "Unreachable", &down));
        let of_nodes = ["a", "b"].map(|name| problem("XdpNode", name, ProblemState::Failed, "Unreachable"));
        assert_eq!(summary(policies.into(), of_nodes.into()), ["a,b Unreachable [f,g]"]);
    }

    #[test]
    fn a_stopped_agent_does_not_hide_a_rejection_on_another_node() {
        let failing = [("a", "Unreachable"), ("b", "InterfaceMissing")];
        let policies = ["f", "g"].map(|name| filter(name, "Rejected", &failing));
        let mut health = vec![problem("XdpNode", "a", ProblemState::Failed, "Unreachable")];
        health.extend(
            ["f", "g"].map(|name| problem("XdpFilter", name, ProblemState::Rejected, "InterfaceMissing")),
        );
        assert_eq!(summary(policies.into(), health), ["a Unreachable [f,g]", "b InterfaceMissing [f,g]"]);
    }

    #[test]
    fn a_cause_is_not_repeated_as_a_warning_or_for_a_mitigation() {
        let health = vec![
            problem("XdpLoadBalancer", "web", ProblemState::Failed, "ChecksFailing"),
            problem("XdpLoadBalancer", "web", ProblemState::Warning, "ChecksFailing"),
            problem("XdpMitigation", "edge-flood", ProblemState::Failed, "NoNodes"),
            problem("XdpProtection", "edge", ProblemState::Failed, "NoNodes"),
        ];
        assert_eq!(summary(Vec::new(), health), ["web ChecksFailing []", "edge NoNodes []"]);
    }

    #[test]
    fn a_missing_list_is_one_cause_and_a_missing_set_another() {
        let invalid = |kind, name, why, message: &str| HealthProblem {
            message: message.to_owned(),
            ..problem(kind, name, ProblemState::Invalid, why)
        };
        let health = vec![
            invalid("Source", "bots.txt", "Invalid", "there is no such file"),
            invalid("XdpAddressSet", "bots", "UnreadList", "bots.txt: there is no such file"),
            invalid("XdpFilter", "f", "UnknownSet", r#"the XdpAddressSet "bots" has no contents yet"#),
            invalid("XdpFilter", "g", "UnknownSet", r#"there is no XdpAddressSet "other""#),
        ];
        assert_eq!(summary(Vec::new(), health), ["bots.txt Invalid [bots,f]", "g UnknownSet []"]);
    }

    #[test]
    fn a_policy_is_its_own_cause_if_the_caller_may_not_see_the_node() {
        let policies = vec![filter("f", "Unreachable", &[("a", "Unreachable")])];
        let health = vec![problem("XdpFilter", "f", ProblemState::Secondary, "Unreachable")];
        assert_eq!(summary(policies, health), ["f Unreachable []"]);
    }
}
