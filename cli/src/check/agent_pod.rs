//! Submits an agent's pod as a dry run, so that LimitRanges, quotas and admission rules judge it.

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use kube::Client;
use kube::api::{Api, PostParams};

use super::facts::Facts;
use super::installation::agent_set;
use super::outcome::{CheckResult, Verdict, passed, problem};

const DEFAULT_TEMPLATE: &str = include_str!("agent-pod.yaml");

/// Takes the pod of the installed agents, or else that of the chart's default values.
pub async fn check(client: &Client, facts: &Facts) -> CheckResult {
    if matches!(facts.namespace_labels, Ok(None)) {
        return Err(format!("the namespace {} does not exist", facts.namespace));
    }
    let installed = agent_set(facts.daemon_sets.as_ref()?, &facts.namespace);
    let template = match installed.and_then(|agents| agents.spec.as_ref()) {
        Some(spec) => spec.template.clone(),
        None => {
            serde_saphyr::from_str::<PodTemplateSpec>(DEFAULT_TEMPLATE).map_err(|error| error.to_string())?
        }
    };
    let mut pod = Pod { metadata: template.metadata.unwrap_or_default(), spec: template.spec, status: None };
    pod.metadata.name = Some("sluice-agent-check".to_owned());

    let pods = Api::<Pod>::namespaced(client.clone(), &facts.namespace);
    match pods.create(&PostParams { dry_run: true, ..PostParams::default() }, &pod).await {
        Ok(_) => passed("the API server admits an agent's pod"),
        Err(kube::Error::Api(status)) => judge_rejection(&status.message, installed),
        Err(error) => Err(format!("cannot submit a pod: {error}")),
    }
}

fn judge_rejection(message: &str, installed: Option<&DaemonSet>) -> CheckResult {
    if message.contains("cannot create resource") {
        return Err("you may not create pods, which a dry run needs".to_owned());
    }
    let cause = message.split_once("is forbidden: ").map_or(message, |(_, cause)| cause);
    let fix = "exempt the namespace from that rule, or meet it with Helm values such as agent.resources and commonLabels";
    match installed {
        Some(agents) if cause.starts_with("exceeded quota") && has_all_pods(agents) => {
            passed("every agent has its pod, but the quota has no room for another node")
        }
        Some(_) => problem(Verdict::Failed, format!("the API server rejects an agent's pod: {cause}"), fix),
        // The chart creates the agent's own account.
        None if cause.starts_with("error looking up service account") => Err(cause.to_owned()),
        None => problem(
            Verdict::Warning,
            format!("the API server rejects an agent's pod with the chart's default values: {cause}"),
            fix,
        ),
    }
}

fn has_all_pods(agents: &DaemonSet) -> bool {
    agents.status.as_ref().is_some_and(|status| {
        status.desired_number_scheduled > 0
            && status.current_number_scheduled >= status.desired_number_scheduled
    })
}
