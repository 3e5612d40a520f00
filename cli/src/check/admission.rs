//! Submits the pods of an agent and of the operator as dry runs, so that LimitRanges, quotas and admission rules judge them.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec, Volume};
use kube::Client;
use kube::api::{Api, PostParams};

use super::facts::{Facts, fact};
use super::installation::agent_set;
use super::outcome::{CheckResult, Verdict, passed, problem};

const OPERATOR_WORKLOAD: &str = "sluice-operator";

struct Component {
    /// The section of the Helm values.
    name: &'static str,
    /// What messages call the pod.
    pod: &'static str,
    /// The pod of the chart's default values.
    default_template: &'static str,
}

const AGENT: Component =
    Component { name: "agent", pod: "an agent's pod", default_template: include_str!("agent-pod.yaml") };
const OPERATOR: Component = Component {
    name: "operator",
    pod: "the operator's pod",
    default_template: include_str!("operator-pod.yaml"),
};

struct Installed {
    template: PodTemplateSpec,
    wanted_pods: i32,
    created_pods: i32,
}

impl Installed {
    fn from_daemon_set(set: DaemonSet) -> Installed {
        let status = set.status.unwrap_or_default();
        Installed {
            template: set.spec.unwrap_or_default().template,
            wanted_pods: status.desired_number_scheduled,
            created_pods: status.current_number_scheduled,
        }
    }

    fn from_deployment(deployment: Deployment) -> Installed {
        let spec = deployment.spec.unwrap_or_default();
        Installed {
            template: spec.template,
            wanted_pods: spec.replicas.unwrap_or(1),
            created_pods: deployment.status.unwrap_or_default().replicas.unwrap_or(0),
        }
    }

    fn from_stateful_set(set: StatefulSet) -> Installed {
        let mut spec = set.spec.unwrap_or_default();
        // The controller adds a volume for each claim, and a pod without them is invalid.
        let volumes = spec.template.spec.get_or_insert_default().volumes.get_or_insert_default();
        for claim in spec.volume_claim_templates.unwrap_or_default() {
            volumes.push(Volume { name: claim.metadata.name.unwrap_or_default(), ..Volume::default() });
        }
        Installed {
            template: spec.template,
            wanted_pods: spec.replicas.unwrap_or(1),
            created_pods: set.status.unwrap_or_default().replicas,
        }
    }

    fn has_all_pods(&self) -> bool {
        self.wanted_pods > 0 && self.created_pods >= self.wanted_pods
    }
}

pub async fn agent_pod(client: &Client, facts: &Facts) -> CheckResult {
    let agents = agent_set(facts.daemon_sets.as_ref()?, &facts.namespace);
    submit(client, facts, &AGENT, agents.cloned().map(Installed::from_daemon_set)).await
}

pub async fn operator_pod(client: &Client, facts: &Facts) -> CheckResult {
    let sets = Api::<StatefulSet>::namespaced(client.clone(), &facts.namespace);
    let deployments = Api::<Deployment>::namespaced(client.clone(), &facts.namespace);
    let installed = match fact("statefulsets", sets.get_opt(OPERATOR_WORKLOAD).await)? {
        Some(set) => Some(Installed::from_stateful_set(set)),
        None => {
            fact("deployments", deployments.get_opt(OPERATOR_WORKLOAD).await)?.map(Installed::from_deployment)
        }
    };
    submit(client, facts, &OPERATOR, installed).await
}

/// Takes the installed pod, or else that of the chart's default values.
async fn submit(
    client: &Client,
    facts: &Facts,
    component: &Component,
    installed: Option<Installed>,
) -> CheckResult {
    if matches!(facts.namespace_labels, Ok(None)) {
        return Err(format!("the namespace {} does not exist", facts.namespace));
    }
    let template: PodTemplateSpec = match &installed {
        Some(installed) => installed.template.clone(),
        None => serde_saphyr::from_str(component.default_template).map_err(|error| error.to_string())?,
    };
    let mut pod = Pod { metadata: template.metadata.unwrap_or_default(), spec: template.spec, status: None };
    pod.metadata.name = Some(format!("sluice-{}-check", component.name));

    let pods = Api::<Pod>::namespaced(client.clone(), &facts.namespace);
    match pods.create(&PostParams { dry_run: true, ..PostParams::default() }, &pod).await {
        Ok(_) => passed(format!("the API server admits {}", component.pod)),
        Err(kube::Error::Api(status)) => judge_rejection(&status.message, component, installed.as_ref()),
        Err(error) => Err(format!("cannot submit a pod: {error}")),
    }
}

fn judge_rejection(message: &str, component: &Component, installed: Option<&Installed>) -> CheckResult {
    if message.contains("cannot create resource") {
        return Err("you may not create pods, which a dry run needs".to_owned());
    }
    let Component { name, pod, .. } = component;
    let cause = message.split_once("is forbidden: ").map_or(message, |(_, cause)| cause);
    let fix = format!(
        "exempt the namespace from that rule, or meet it with Helm values such as {name}.resources and commonLabels"
    );
    match installed {
        Some(installed) if cause.starts_with("exceeded quota") && installed.has_all_pods() => {
            passed(format!("every {name} has its pod, but the quota has no room for another"))
        }
        Some(_) => problem(Verdict::Failed, format!("the API server rejects {pod}: {cause}"), fix),
        // The chart creates the pod's own account.
        None if cause.starts_with("error looking up service account") => Err(cause.to_owned()),
        None => problem(
            Verdict::Warning,
            format!("the API server rejects {pod} with the chart's default values: {cause}"),
            fix,
        ),
    }
}
