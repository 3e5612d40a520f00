//! Checks the cluster's versions, architectures, BPF file system, node labels and Pod Security. No I/O.

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, NodeSystemInfo};
use kube::ResourceExt;

use super::facts::Facts;
use super::installation::{agent_pods, agent_set};
use super::outcome::{CheckResult, Verdict, abbreviated_list, passed, problem};

const MIN_KUBERNETES: Version = Version { major: 1, minor: 33 };
const MIN_KERNEL: Version = Version { major: 6, minor: 1 };
const EXCLUSION_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const POD_SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";
const ARCHITECTURE_LABEL: &str = "kubernetes.io/arch";

/// Versions are ordered by their major number first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    major: u32,
    minor: u32,
}

impl Version {
    /// Reads the first two numbers of a version such as `v1.34.3-eks` or `6.1.0-18-amd64`.
    fn parse(text: &str) -> Option<Version> {
        let mut numbers = text.trim_start_matches('v').split(|char: char| !char.is_ascii_digit());
        let major = numbers.next()?.parse().ok()?;
        let minor = numbers.next()?.parse().ok()?;
        Some(Version { major, minor })
    }
}

pub fn kubernetes(Facts { version, .. }: &Facts) -> CheckResult {
    let parsed = Version::parse(version).ok_or_else(|| format!("cannot read the version {version}"))?;
    if parsed >= MIN_KUBERNETES {
        return passed(version);
    }
    problem(
        Verdict::Failed,
        format!("{version} rejects the validation rules of Sluice's CRDs"),
        "upgrade to Kubernetes 1.33 or later",
    )
}

pub fn kernels(facts: &Facts) -> CheckResult {
    let mut old = Vec::new();
    let mut without_version = Vec::new();
    for node in nodes(facts)? {
        let kernel = system_info(node).map_or("", |info| &info.kernel_version);
        match Version::parse(kernel) {
            Some(version) if version < MIN_KERNEL => old.push(format!("{} ({kernel})", node.name_any())),
            Some(_) => {}
            None => without_version.push(node),
        }
    }

    if !old.is_empty() {
        // RHEL 9 has backports, but the agent has never run there.
        let are_all_rhel9 = old.iter().all(|node| node.contains(".el9"));
        let verdict = if are_all_rhel9 { Verdict::Warning } else { Verdict::Failed };
        let fix = "install a newer kernel, such as linux-generic-hwe-22.04 on Ubuntu 22.04, or exclude those nodes with the Helm value agent.nodeSelector";
        return problem(verdict, format!("older than Linux 6.1: {}", abbreviated_list(&old)), fix);
    }
    match without_version.first() {
        Some(node) => Err(format!("node {} reports no kernel version", node.name_any())),
        None => passed("every node has Linux 6.1 or later"),
    }
}

/// Recognises the nodes that run in a container, where nothing mounts a BPF file system. No API shows the mount itself.
pub fn bpffs(facts: &Facts) -> CheckResult {
    let in_containers = nodes(facts)?.iter().filter(|node| runs_in_container(node));
    let names: Vec<String> = in_containers.map(ResourceExt::name_any).collect();

    let agents = agent_pods(facts.daemon_sets.as_deref().unwrap_or_default(), &facts.namespace);
    if agents.is_some_and(|agents| agents.ready > 0 && agents.ready == agents.wanted) {
        return passed("the agents have found a BPF file system");
    }
    if names.is_empty() {
        return passed("no node is known to lack a BPF file system");
    }
    problem(
        Verdict::Warning,
        format!("nodes in containers usually lack a BPF file system: {}", abbreviated_list(&names)),
        "set the Helm value agent.mountBpffs=true",
    )
}

fn runs_in_container(node: &Node) -> bool {
    let provider = node.spec.as_ref().and_then(|spec| spec.provider_id.as_deref()).unwrap_or_default();
    let os_image = system_info(node).map_or("", |info| &info.os_image);
    let is_kind_or_k3d = provider.starts_with("kind://") || provider.starts_with("k3s://k3d-");
    // The virtual machines of minikube run Buildroot.
    let is_minikube_container =
        node.labels().contains_key("minikube.k8s.io/name") && !os_image.starts_with("Buildroot");
    is_kind_or_k3d || is_minikube_container || os_image == "Docker Desktop"
}

fn system_info(node: &Node) -> Option<&NodeSystemInfo> {
    node.status.as_ref()?.node_info.as_ref()
}

/// Compares the nodes with the installed agents' selector, or with the chart's default.
///
/// Before an install, arm64 nodes cause only a warning, because a published chart selects them too.
pub fn architecture(facts: &Facts) -> CheckResult {
    let nodes = nodes(facts)?;
    let agents = agent_set(facts.daemon_sets.as_deref().unwrap_or_default(), &facts.namespace);
    let selected = match agents {
        Some(agents) => selected_architecture(agents),
        None => Some("amd64"),
    };
    let Some(selected) = selected else { return passed("the agents run on every architecture") };

    let mut others: Vec<(String, &str)> = Vec::new();
    for node in nodes {
        let architecture = architecture_of(node);
        if !architecture.is_empty() && architecture != selected {
            others.push((node.name_any(), architecture));
        }
    }
    if others.is_empty() {
        return passed(format!("every node is {selected}"));
    }
    let names: Vec<String> =
        others.iter().map(|(name, architecture)| format!("{name} ({architecture})")).collect();
    let names = abbreviated_list(&names);
    if agents.is_none() && others.iter().all(|(_, architecture)| *architecture == "arm64") {
        return problem(
            Verdict::Warning,
            format!("the chart in a checkout selects amd64, so these nodes would get no agent: {names}"),
            "install a published chart, or use the values that `make push ARCHITECTURES=amd64,arm64` prints",
        );
    }
    problem(
        if others.len() == nodes.len() { Verdict::Failed } else { Verdict::Warning },
        format!("the chart runs Sluice only on {selected}, so these nodes get no agent: {names}"),
        format!(
            "use images for their architecture, and change {ARCHITECTURE_LABEL} in the Helm values agent.nodeSelector and operator.nodeSelector"
        ),
    )
}

fn selected_architecture(agents: &DaemonSet) -> Option<&str> {
    let pod = agents.spec.as_ref()?.template.spec.as_ref()?;
    pod.node_selector.as_ref()?.get(ARCHITECTURE_LABEL).map(String::as_str)
}

/// Returns an empty string if the node has neither the label nor a report.
fn architecture_of(node: &Node) -> &str {
    match node.labels().get(ARCHITECTURE_LABEL) {
        Some(label) => label,
        None => system_info(node).map_or("", |info| &info.architecture),
    }
}

pub fn exclusion_label(facts: &Facts) -> CheckResult {
    let nodes = nodes(facts)?;
    let excluded: Vec<String> = nodes
        .iter()
        .filter(|node| node.labels().contains_key(EXCLUSION_LABEL))
        .map(ResourceExt::name_any)
        .collect();
    if excluded.is_empty() {
        return passed("every node may balance Services");
    }

    if excluded.len() < nodes.len() {
        return passed(format!(
            "by default, these nodes do not balance Services: {}",
            abbreviated_list(&excluded)
        ));
    }

    let fix = format!(
        "run `kubectl label nodes --all {EXCLUSION_LABEL}-`, or set the Helm value services.nodeSelector"
    );
    problem(
        Verdict::Warning,
        format!("every node has the label {EXCLUSION_LABEL}, so by default none balances Services"),
        fix,
    )
}

fn nodes(facts: &Facts) -> Result<&[Node], String> {
    let nodes = facts.nodes.as_ref()?;
    if nodes.is_empty() {
        return Err("the cluster has no nodes".to_owned());
    }
    Ok(nodes)
}

pub fn pod_security(facts: &Facts) -> CheckResult {
    let name = &facts.namespace;
    let label_command =
        format!("`kubectl label --overwrite namespace {name} {POD_SECURITY_LABEL}=privileged`");
    let Some(labels) = facts.namespace_labels.as_ref()? else {
        return problem(
            Verdict::Unknown,
            format!("the namespace {name} does not exist, and no API shows the cluster's default level"),
            format!("run `kubectl create namespace {name}` and {label_command}"),
        );
    };

    let agents = agent_pods(facts.daemon_sets.as_deref().unwrap_or_default(), name);
    let has_ready_agent = agents.is_some_and(|agents| agents.ready > 0);
    match labels.get(POD_SECURITY_LABEL).map(String::as_str) {
        Some("privileged") => passed(format!("the namespace {name} admits privileged pods")),
        Some(level) => problem(
            Verdict::Failed,
            format!("the level {level} of the namespace {name} rejects the agents"),
            format!("run {label_command}"),
        ),
        None if has_ready_agent => passed("the cluster's default level has admitted the agents"),
        None => problem(
            Verdict::Unknown,
            format!("the namespace {name} has the cluster's default level, which no API shows"),
            format!("run {label_command}"),
        ),
    }
}
