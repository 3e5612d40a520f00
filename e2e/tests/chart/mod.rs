//! Tests the Helm chart's rendered output without a cluster.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod apparmor;
mod customization;
mod distributions;
mod fleet;
mod gitops;
mod image_check;
mod monitoring;
mod rbac;
mod release;
mod services;
mod values;

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use sluice_e2e::harness::cluster::output;

use crate::releases::{RELEASES, fixture};

/// The Kubernetes version that Helm assumes without a cluster.
const KUBERNETES: &str = "--kube-version=1.37.0";

fn chart() -> String {
    concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/sluice").to_owned()
}

fn helm(arguments: &[&str]) -> anyhow::Result<String> {
    output(Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("cluster/helm")).args(arguments))
}

fn render(settings: &[&str]) -> anyhow::Result<Vec<Value>> {
    let chart = chart();
    let mut arguments = vec!["template", "sluice", &chart, "--namespace=sluice-system", KUBERNETES];
    arguments.extend(settings.iter().flat_map(|setting| ["--set-json", *setting]));
    parse(&helm(&arguments)?)
}

/// Parses multi-document YAML and skips empty documents.
fn parse(yaml: &str) -> anyhow::Result<Vec<Value>> {
    let documents = yaml.split("\n---").map(serde_saphyr::from_str::<Value>);
    Ok(documents
        .collect::<Result<Vec<_>, _>>()?
        .into_iter()
        .filter(|document| document.is_object())
        .collect())
}

fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let found = objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name}"))
}

#[test]
fn the_chart_passes_helm_lint() {
    helm(&["lint", "--strict", "--quiet", &chart(), KUBERNETES]).unwrap();
}

/// An upgrade that reuses the old values must get new image tags, because a node does not pull a tag that it has cached.
#[test]
fn the_chart_uses_the_images_of_its_own_release() {
    let version = |chart: &str| {
        let shown: Value = serde_saphyr::from_str(&helm(&["show", "chart", chart]).unwrap()).unwrap();
        ["version", "appVersion"].map(|field| shown[field].as_str().unwrap().to_owned())
    };
    let (own, previous) = (version(&chart()), version(&fixture(RELEASES[0], "chart.tgz")));
    assert_eq!(own[1], env!("CARGO_PKG_VERSION"));
    assert!(own.iter().zip(&previous).all(|(own, previous)| own != previous), "{own:?}");
}

#[test]
fn agents_have_minimal_capabilities_and_no_api_access() {
    let objects = render(&[]).unwrap();
    assert_eq!(find(&objects, "ServiceAccount", "sluice-agent")["automountServiceAccountToken"], false);
    let pod = &find(&objects, "DaemonSet", "sluice-agent")["spec"]["template"]["spec"];
    assert_eq!(pod["automountServiceAccountToken"], false);
    assert_eq!(pod["tolerations"], json!([{"operator": "Exists"}]));
    assert_eq!(pod["hostNetwork"], true);
    assert_eq!(pod["priorityClassName"], "system-node-critical");
    let expected = json!({
        "runAsUser": 0,
        "privileged": false,
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "seccompProfile": {"type": "RuntimeDefault"},
        "seLinuxOptions": {"type": "spc_t"},
        "capabilities": {"drop": ["ALL"], "add": ["BPF", "NET_ADMIN", "NET_RAW", "PERFMON"]}
    });
    assert_eq!(pod["containers"][0]["securityContext"], expected);
    let subjects = objects.iter().filter_map(|object| object["subjects"].as_array()).flatten();
    let accounts: Vec<&str> = subjects.filter_map(|subject| subject["name"].as_str()).collect();
    assert!(!accounts.contains(&"sluice-agent"), "{accounts:?}");
}

/// The rules have no wildcards. Writes are limited to statuses, objects that the operator generates, Events and reviews.
#[test]
fn the_operator_has_only_the_permissions_it_needs() {
    let mut expected = vec![
        "xdpfilters: list watch",
        "xdploadbalancers: list watch",
        "xdpaddresssets: list watch",
        "xdpprotections: list watch",
        "xdpbgppeers: list watch",
        "xdpaddresspools: list watch",
        "xdploadbalancers: create update delete",
        "xdpfilters/status: patch",
        "xdploadbalancers/status: patch",
        "xdpaddresssets/status: patch",
        "xdpprotections/status: patch",
        "xdpbgppeers/status: patch",
        "xdpaddresspools/status: patch",
        "xdpmitigations/status: patch",
        "xdpnodes/status: patch",
        "xdpnodes: list create patch delete",
        "xdpmitigations: list watch create patch delete",
        "events: create patch",
        "nodes: list watch",
        "services: list watch",
        "services/status: patch",
        "endpointslices: list watch",
        "pods: list watch",
        "namespaces: list watch",
        "tokenreviews: create",
        "subjectaccessreviews: create",
        "configmaps: get",
        // Calico has two API groups.
        "felixconfigurations: get",
        "felixconfigurations: get",
        "ippools: list",
        "ippools: list",
        "ciliumpodippools: list",
    ];
    assert_eq!(operator_rules(&[]), expected);
    let role = find(&render(&[]).unwrap(), "ClusterRole", "sluice-operator").clone();
    let config_maps =
        role["rules"].as_array().unwrap().iter().find(|rule| rule["resources"][0] == "configmaps");
    assert_eq!(
        config_maps.unwrap()["resourceNames"],
        json!(["extension-apiserver-authentication", "cilium-config"])
    );
    // The readiness taint needs one more permission.
    expected.insert(19, "nodes: patch");
    assert_eq!(operator_rules(&["agent.readinessTaint=true"]), expected);
}

/// Address sets can read their lists from ConfigMaps.
#[test]
fn config_maps_are_readable_only_in_the_listed_namespaces() {
    let roles = |objects: &[Value]| -> Vec<String> {
        let roles = objects.iter().filter(|object| object["kind"] == "Role");
        let lists = roles.filter(|role| role["metadata"]["name"] == "sluice-operator-lists");
        lists
            .map(|role| {
                assert_eq!(
                    role["rules"],
                    json!([{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list", "watch"]}])
                );
                role["metadata"]["namespace"].as_str().unwrap().to_owned()
            })
            .collect()
    };
    assert!(roles(&render(&[]).unwrap()).is_empty());
    let named = render(&[r#"addressSets.configMapNamespaces=["security", "edge"]"#]).unwrap();
    assert_eq!(roles(&named), ["security", "edge"]);
    let bound = named.iter().filter(|object| object["roleRef"]["name"] == "sluice-operator-lists");
    assert!(
        bound.clone().all(|one| one["subjects"][0]["namespace"] == "sluice-system") && bound.count() == 2
    );
}

fn operator_rules(settings: &[&str]) -> Vec<String> {
    let objects = render(settings).unwrap();
    let mut allowed = Vec::new();
    for rule in find(&objects, "ClusterRole", "sluice-operator")["rules"].as_array().unwrap() {
        for resource in rule["resources"].as_array().unwrap() {
            let verbs: Vec<&str> =
                rule["verbs"].as_array().unwrap().iter().map(|verb| verb.as_str().unwrap()).collect();
            allowed.push(format!("{}: {}", resource.as_str().unwrap(), verbs.join(" ")));
        }
    }
    allowed
}

#[test]
fn crds_are_installed_with_the_release_and_kept_on_uninstall() {
    let keep = |objects: &[Value]| {
        let definitions: Vec<&Value> =
            objects.iter().filter(|object| object["kind"] == "CustomResourceDefinition").collect();
        let kept = definitions
            .iter()
            .filter(|definition| definition["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep");
        (definitions.len(), kept.count())
    };
    assert_eq!(keep(&render(&[]).unwrap()), (8, 8));
    assert_eq!(keep(&render(&["crds.keep=false"]).unwrap()), (8, 0));
    assert_eq!(keep(&render(&["crds.install=false"]).unwrap()), (0, 0));
}

#[test]
fn options_render() {
    let objects = render(&[
        "podMonitor.enabled=true",
        "operator.persistence.enabled=false",
        "operator.hostNetwork=false",
        r#"image={"registry": "registry.example/sluice", "tag": "1.2.3"}"#,
        r#"agent.nodeSelector={"role": "edge"}"#,
        r#"fleet.addressPools=[{"name": "public", "prefixes": ["203.0.113.0/24"]}]"#,
    ])
    .unwrap();
    find(&objects, "PodMonitor", "sluice-operator");
    let operator = &find(&objects, "Deployment", "sluice-operator")["spec"];
    assert!(operator["volumeClaimTemplates"].is_null());
    assert!(operator["template"]["spec"]["hostNetwork"].is_null(), "no exception for Pod Security");
    let image = &operator["template"]["spec"]["containers"][0]["image"];
    assert_eq!(image, "registry.example/sluice/sluice-operator:1.2.3");
    let agent = &find(&objects, "DaemonSet", "sluice-agent")["spec"]["template"]["spec"];
    assert_eq!(agent["nodeSelector"]["role"], "edge");
    let fleet = find(&objects, "ConfigMap", "sluice-fleet")["data"]["fleet.yaml"].as_str().unwrap();
    assert!(fleet.contains("203.0.113.0/24"), "{fleet}");
}

#[test]
fn operator_and_agents_use_the_listen_address() {
    for address in ["0.0.0.0", "[::]"] {
        let objects = render(&[&format!("listenAddress={}", json!(address))]).unwrap();
        let listens = |kind: &str, name: &str, flag: &str, port: u16| {
            let container = &find(&objects, kind, name)["spec"]["template"]["spec"]["containers"][0];
            let expected = format!("{flag}={address}:{port}");
            assert!(
                container["args"].as_array().unwrap().contains(&json!(expected)),
                "{expected}: {container}"
            );
        };
        listens("StatefulSet", "sluice-operator", "--listen", 9443);
        listens("StatefulSet", "sluice-operator", "--metrics", 9465);
        listens("DaemonSet", "sluice-agent", "--metrics", 9464);
        assert!(
            format!("{address}:9443").parse::<std::net::SocketAddr>().is_ok(),
            "the daemons can parse it"
        );
    }
}

#[test]
fn three_replicas_get_peer_addresses_and_anti_affinity() {
    let arguments = |objects: &[Value]| {
        let pod = &find(objects, "StatefulSet", "sluice-operator")["spec"]["template"]["spec"];
        let arguments = pod["containers"][0]["args"].as_array().unwrap().clone();
        let replicas = arguments.iter().find_map(|argument| argument.as_str()?.strip_prefix("--replicas="));
        (replicas.unwrap().to_owned(), pod["affinity"].clone())
    };
    let address = |number| format!("sluice-operator-{number}.sluice-operator.sluice-system.svc:9443");
    let one = render(&[]).unwrap();
    assert_eq!(arguments(&one), (address(0), Value::Null));
    assert!(
        one.iter().all(|object| object["kind"] != "PodDisruptionBudget"),
        "a budget would block every drain"
    );
    let three = render(&["operator.replicas=3"]).unwrap();
    let (replicas, affinity) = arguments(&three);
    assert_eq!(replicas, [0, 1, 2].map(address).join(","));
    let apart = &affinity["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0];
    let chosen = &find(&three, "StatefulSet", "sluice-operator")["spec"]["selector"];
    assert_eq!(&apart["labelSelector"], chosen);
    let budget = &find(&three, "PodDisruptionBudget", "sluice-operator")["spec"];
    assert_eq!((&budget["maxUnavailable"], &budget["selector"]), (&json!(1), chosen));
    assert!(render(&["operator.replicas=2"]).is_err(), "two replicas tolerate no failure");
}

#[test]
fn an_existing_ca_is_used() {
    let own = r#"ca.existingSecret="own""#;
    assert!(
        find(&render(&[own]).unwrap(), "ConfigMap", "sluice-ca")["data"].is_null(),
        "the operator publishes it"
    );
    let objects = render(&[own, r#"ca.certificate="PEM""#]).unwrap();
    assert!(objects.iter().all(|object| object["kind"] != "Secret"), "no CA is generated");
    assert_eq!(find(&objects, "ConfigMap", "sluice-ca")["data"]["ca.crt"], "PEM");
    let operator = &find(&objects, "StatefulSet", "sluice-operator")["spec"]["template"]["spec"];
    assert_eq!(operator["volumes"][0]["secret"]["secretName"], "own");
}

#[test]
fn two_renders_are_equal() {
    for settings in [
        &[][..],
        &["operator.persistence.enabled=false"],
        &[r#"ca.existingSecret="own""#, "ca.certManager=true"],
    ] {
        assert_eq!(render(settings).unwrap(), render(settings).unwrap(), "{settings:?}");
    }
}

#[test]
fn a_new_certificate_in_the_values_restarts_the_operator() {
    let (objects, given) =
        (render(&[r#"ca.existingSecret="own""#, r#"ca.certificate="PEM""#]).unwrap(), "PEM");
    let operator = &find(&objects, "StatefulSet", "sluice-operator")["spec"]["template"]["metadata"];
    let hash = output(Command::new("sh").args(["-c", "printf %s \"$1\" | sha256sum", "sh", given])).unwrap();
    assert_eq!(operator["annotations"]["checksum/ca"].as_str(), hash.split_whitespace().next());
}

/// Agents tolerate the taints of an unreachable node. A Job with those tolerations could wait there forever.
#[test]
fn the_uninstall_job_is_scheduled_like_the_operator_and_has_a_deadline() {
    let job = |settings: &[&str]| find(&render(settings).unwrap(), "Job", "sluice-uninstall")["spec"].clone();
    let usual = job(&["uninstall.timeoutSeconds=20"]);
    assert!(usual["template"]["spec"]["tolerations"].is_null());
    assert_eq!(usual["activeDeadlineSeconds"], 620);
    let placed =
        job(&[r#"operator={"tolerations": [{"key": "edge"}], "nodeSelector": {"role": "control"}}"#]);
    assert_eq!(placed["template"]["spec"]["tolerations"], json!([{"key": "edge"}]));
    assert_eq!(placed["template"]["spec"]["nodeSelector"]["role"], "control");
}

/// The failsafe passes the API server's replies to a node, but not those to its pods.
#[test]
fn the_uninstall_job_is_in_the_operators_network() {
    for nodes in [true, false] {
        let objects = render(&[&format!("operator.hostNetwork={nodes}")]).unwrap();
        let network = |kind: &str, name: &str| {
            let pod = &find(&objects, kind, name)["spec"]["template"]["spec"];
            ["hostNetwork", "dnsPolicy"].map(|field| pod[field].clone())
        };
        assert_eq!(network("Job", "sluice-uninstall"), network("StatefulSet", "sluice-operator"));
    }
}

#[test]
fn the_uninstall_job_can_be_disabled() {
    let objects = render(&["uninstall.detach=false"]).unwrap();
    assert!(objects.iter().all(|object| object["metadata"]["name"] != "sluice-uninstall"));
}

#[test]
fn the_default_fleet_configuration_parses_and_has_the_failsafe_ports() {
    let objects = render(&[]).unwrap();
    let fleet = find(&objects, "ConfigMap", "sluice-fleet")["data"]["fleet.yaml"].as_str().unwrap();
    let fleet: sluice_plan::Fleet = serde_saphyr::from_str(fleet).unwrap();
    let (kept, usual) = (fleet.failsafe.ports, sluice_plan::Failsafe::default().ports);
    assert!(usual.iter().all(|port| kept.contains(port)), "a default failsafe port is missing from {kept:?}");
}

#[test]
fn a_wrong_value_is_named() {
    for (setting, expected) in [
        ("agents={}", "agents"),
        (r#"agent.metricsPort="x""#, "metricsPort"),
        (r#"fleet.failsafe.ports=[{"port": 22}]"#, "protocol"),
        ("fleet.adressPools=[]", "adressPools"),
        (r#"agent.updateStrategy.maxUnavailable="0%""#, "maxUnavailable"),
        (r#"networkPolicy.agentsFrom=["10.0.0.1"]"#, "agentsFrom"),
    ] {
        let error = format!("{:#}", render(&[setting]).expect_err(setting));
        assert!(error.contains(expected) && error.contains("values don't meet"), "{error}");
    }
}
