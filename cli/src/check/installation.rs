//! Checks an installed Sluice: its pods, its list of problems, and the diagnosis of each node that `kubectl sluice nodes NODE` shows.

use k8s_openapi::api::apps::v1::DaemonSet;
use kube::ResourceExt;
use sluice_crds::ProblemState;
use sluice_proto::v1::{ListPoliciesResponse, ListRequest, NodeStatus};

use super::facts::{Facts, PodCounts};
use super::first_attach;
use super::outcome::{CheckResult, HEALTH, Outcome, Verdict, abbreviated_list, passed, problem};
use crate::args::Connection;
use crate::connect::{answer, connect};
use crate::health;
use crate::nodes::findings::{Severity, diagnose};

pub async fn check(connection: &Connection, facts: &Facts) -> Vec<Outcome> {
    let pods = Outcome::of("installation", pods(facts));
    if !matches!(facts.operator, Ok(Some(_))) {
        return vec![pods, Outcome::of("first-attach", first_attach::before_installation(facts))];
    }
    let to_text = |error: anyhow::Error| format!("{error:#}");
    let (nodes, policies) = match connect(connection).await.map_err(to_text) {
        Ok(mut operator) => (
            answer(operator.list_nodes(ListRequest::default()).await).map_err(to_text),
            answer(operator.list_policies(ListRequest::default()).await).map_err(to_text),
        ),
        Err(error) => (Err(error.clone()), Err(error)),
    };

    let first_attach = match &nodes {
        Ok(response) => passed(first_attach::expectation(&response.nodes)),
        Err(error) => Err(error.clone()),
    };
    vec![
        pods,
        Outcome::of("nodes", nodes.and_then(|response| diagnosis(&response.nodes))),
        Outcome::of("first-attach", first_attach),
        Outcome::of(HEALTH, policies.and_then(|response| problems(&response))),
    ]
}

fn problems(response: &ListPoliciesResponse) -> CheckResult {
    let Some((worst, others)) = response.health.split_first() else {
        return passed("the operator reports no problem");
    };
    let causes = others.iter().filter(|problem| health::state(problem) != ProblemState::Secondary);
    let named = std::iter::once(worst).chain(causes);
    let names: Vec<String> =
        named.map(|problem| format!("{} ({})", health::Subject::of(problem), problem.reason)).collect();
    let has_failed = health::state(worst) < ProblemState::Warning;
    let fix = format!("{}; `kubectl sluice status` shows all problems", health::line(worst));
    problem(if has_failed { Verdict::Failed } else { Verdict::Warning }, abbreviated_list(&names), fix)
}

pub fn agent_pods(sets: &[DaemonSet], namespace: &str) -> Option<PodCounts> {
    let status = agent_set(sets, namespace)?.status.as_ref()?;
    Some(PodCounts { ready: status.number_ready, wanted: status.desired_number_scheduled })
}

pub fn agent_set<'a>(sets: &'a [DaemonSet], namespace: &str) -> Option<&'a DaemonSet> {
    let is_agent_set = |set: &&DaemonSet| {
        set.namespace().as_deref() == Some(namespace)
            && set.labels().get("app.kubernetes.io/name").is_some_and(|name| name == "sluice")
    };
    sets.iter().find(is_agent_set)
}

fn pods(facts: &Facts) -> CheckResult {
    let namespace = &facts.namespace;
    let Some(operators) = *facts.operator.as_ref()? else {
        return passed(format!("Sluice is not installed in {namespace}"));
    };
    let agents = agent_pods(facts.daemon_sets.as_ref()?, namespace).unwrap_or_default();
    let message = format!(
        "{} of {} operator pods and {} of {} agents are ready",
        operators.ready, operators.wanted, agents.ready, agents.wanted
    );
    let are_ready = |pods: PodCounts| pods.ready >= pods.wanted.max(1);
    if are_ready(operators) && are_ready(agents) {
        return passed(message);
    }
    problem(
        Verdict::Failed,
        message,
        format!("run `kubectl describe pods,daemonsets -n {namespace}` for the cause"),
    )
}

fn diagnosis(nodes: &[NodeStatus]) -> CheckResult {
    if nodes.is_empty() {
        return Err("the operator knows no node".to_owned());
    }
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let mut troubled = Vec::new();
    for node in nodes {
        let first_warning =
            diagnose(node, now_ms).into_iter().find(|finding| finding.severity == Severity::Warning);
        if let Some(finding) = first_warning {
            troubled.push((&node.name, finding));
        }
    }

    let Some((first_node, finding)) = troubled.first() else { return passed("no NIC has a problem") };
    let names: Vec<String> =
        troubled.iter().map(|(node, finding)| format!("{node} ({})", finding.reason)).collect();
    let fix = format!(
        "on {first_node}, {}: {}; `kubectl sluice nodes NODE` shows all findings",
        finding.message, finding.fix
    );
    problem(Verdict::Warning, abbreviated_list(&names), fix)
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::HealthProblem;

    use super::*;

    #[test]
    fn the_worst_problem_decides_the_result() {
        let judge = |states: &[&str]| {
            let problem = |state: &&str| {
                let [kind, namespace, name, reason, message, state] =
                    ["Service", "web", "shop", "NoNodes", "", state].map(str::to_owned);
                HealthProblem { kind, namespace, name, reason, message, state }
            };
            problems(&ListPoliciesResponse {
                health: states.iter().map(problem).collect(),
                ..Default::default()
            })
            .unwrap()
        };
        assert_eq!([judge(&[]).verdict, judge(&["warning"]).verdict], [Verdict::Passed, Verdict::Warning]);
        let fails = |state| Outcome::of(HEALTH, Ok(judge(&[state]))).fails_command();
        assert_eq!(["pending", "warning", "invalid", "failed"].map(fails), [false, false, true, true]);
        let Outcome { result: verdict, message, .. } =
            Outcome::of(HEALTH, Ok(judge(&["failed", "secondary"])));
        assert_eq!((verdict, message.as_str()), (Verdict::Failed, "Service/web/shop (NoNodes)"));
    }
}
