//! Selects the problems that a caller may see.

use sluice_crds::Kind;
use sluice_index::ObjectKey;
use sluice_problem::Reason;
use sluice_proto::v1::{HealthProblem, NodeStatus};

use super::visibility::Visibility;
use crate::clock::monotonic_now;
use crate::fleet_status::FleetStatus;
use crate::health::{self, FleetProblem, State, Subject};

pub fn of_fleet(status: &FleetStatus, visibility: &Visibility) -> Vec<HealthProblem> {
    let problems = health::of_fleet(status, monotonic_now()).problems.into_iter();
    problems.filter(|problem| is_visible(&problem.subject, visibility)).map(Into::into).collect()
}

/// Adds the node's problems, and the number of the fleet's other problems.
///
/// `visibility` is `None` if the caller may list only nodes.
pub fn add_to_node(node: &mut NodeStatus, status: &FleetStatus, visibility: Option<&Visibility>) {
    let is_shown = |problem: &FleetProblem| {
        let is_node = matches!(&problem.subject, Subject::Object(key) if key.kind == Kind::XdpNode);
        // The CLI describes a node's links from its facts.
        problem.state != State::Secondary
            && problem.reason != Reason::NoCarrier
            && (is_node || visibility.is_some_and(|allowed| is_visible(&problem.subject, allowed)))
    };
    let now = monotonic_now();
    let of_node: Vec<FleetProblem> =
        health::of_node(status, &node.name, now).into_iter().filter(is_shown).collect();
    let is_listed = |problem: &FleetProblem| {
        of_node.iter().any(|listed| listed.subject == problem.subject && listed.reason == problem.reason)
    };
    let of_fleet = health::of_fleet(status, now).problems;

    node.other_problems =
        of_fleet.iter().filter(|problem| is_shown(problem) && !is_listed(problem)).count() as u32;
    node.problems = of_node.into_iter().map(Into::into).collect();
}

fn is_visible(subject: &Subject, visibility: &Visibility) -> bool {
    match subject {
        Subject::Object(key) if key.kind != Kind::XdpNode => visibility.allows(key),
        Subject::Service(key) => {
            visibility.allows(&ObjectKey::new(Kind::XdpLoadBalancer, &key.namespace, ""))
        }
        // These concern the whole fleet. The statuses of filters name the failing nodes too.
        Subject::Object(_)
        | Subject::ApiServer
        | Subject::Checkpoint
        | Subject::Webhook(_)
        | Subject::Source(_) => visibility.allows_all(Kind::XdpFilter),
    }
}

#[cfg(test)]
mod tests {
    use sluice_index::ServiceKey;

    use super::*;

    #[test]
    fn a_tenant_sees_only_the_problems_of_its_namespace() {
        let service = |namespace| Subject::Service(ServiceKey::new(namespace, "shop"));
        let node = Subject::Object(ObjectKey::new(Kind::XdpNode, "", "a"));
        for subject in
            [service("web"), service("mail"), node, Subject::ApiServer, Subject::Source("a.yaml".into())]
        {
            assert!(is_visible(&subject, &Visibility::all()));
            assert_eq!(is_visible(&subject, &Visibility::of_namespaces(["web"])), subject == service("web"));
        }
    }
}
