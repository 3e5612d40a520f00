//! Tests the chart's rendered output for common Helm values.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{KUBERNETES, chart, find, helm, parse, render};

const SETS: [&str; 12] = [
    "openshift",
    "talos",
    "small",
    "three-replicas",
    "own-authority",
    "taint",
    "no-network-policy",
    "monitoring",
    "definitions-apart",
    "edge",
    "customized",
    "protection",
];

fn file(set: &str) -> PathBuf {
    Path::new(&chart()).join(format!("ci/{set}-values.yaml"))
}

/// Lints the chart with one values file, and returns the rendered objects.
pub fn rendered(set: &str) -> Vec<Value> {
    let values = file(set).display().to_string();
    helm(&["lint", "--strict", "--quiet", &chart(), KUBERNETES, "-f", &values]).unwrap();
    let yaml =
        helm(&["template", "sluice", &chart(), "--namespace=sluice-system", KUBERNETES, "-f", &values]);
    parse(&yaml.unwrap()).unwrap()
}

fn has(objects: &[Value], kind: &str) -> usize {
    objects.iter().filter(|object| object["kind"] == kind).count()
}

/// Asserts an object's values at these JSON pointers.
pub fn assert_fields(objects: &[Value], kind: &str, name: &str, expected: &[(&str, Value)]) {
    let object = find(objects, kind, name);
    for (pointer, value) in expected {
        assert_eq!(object.pointer(pointer), Some(value), "{kind} {name} {pointer}");
    }
}

/// Returns a node selector with this label and the platform labels that the images require.
fn nodes_with(label: &str, value: &str) -> Value {
    json!({"kubernetes.io/arch": "amd64", "kubernetes.io/os": "linux", label: value})
}

const POD: &str = "/spec/template/spec";

pub fn pod(path: &str) -> String {
    format!("{POD}/{path}")
}

fn operator_has_argument(objects: &[Value], argument: &str) -> bool {
    let operator = find(objects, "StatefulSet", "sluice-operator");
    let arguments = operator["spec"]["template"]["spec"]["containers"][0]["args"].as_array().unwrap();
    arguments.iter().any(|found| found == argument)
}

fn may_patch_nodes(objects: &[Value]) -> bool {
    let rules = find(objects, "ClusterRole", "sluice-operator")["rules"].as_array().unwrap();
    rules.iter().any(|rule| rule["resources"] == json!(["nodes"]) && rule["verbs"] == json!(["patch"]))
}

static AGENTS: std::sync::LazyLock<Value> =
    std::sync::LazyLock::new(|| json!({"port": "agents", "protocol": "TCP"}));

mod slow {
    use super::*;

    #[test]
    fn every_values_file_is_tested() {
        let directory = Path::new(&chart()).join("ci");
        let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<PathBuf> = files.collect();
        let mut tested: Vec<PathBuf> = SETS.map(file).to_vec();
        files.sort();
        tested.sort();
        assert_eq!(files, tested);
    }

    #[test]
    fn small() {
        let objects = rendered("small");
        let expected = [(&*pod("containers/0/resources/requests/memory"), json!("32Mi"))];
        assert_fields(&objects, "Deployment", "sluice-operator", &expected);
        let operator = &find(&objects, "Deployment", "sluice-operator")["spec"];
        for absent in ["hostNetwork", "priorityClassName", "affinity"] {
            assert!(operator["template"]["spec"][absent].is_null(), "{absent}");
        }
        assert!(operator["volumeClaimTemplates"].is_null());
        for kind in ["PodDisruptionBudget", "PodMonitor", "ServiceMonitor", "PrometheusRule"] {
            assert_eq!(has(&objects, kind), 0, "{kind}");
        }
    }

    /// The SCC `hostnetwork-v2` assigns the user and groups from the namespace's range.
    #[test]
    fn openshift() {
        let objects = rendered("openshift");
        let context = json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}});
        for (kind, name) in [("StatefulSet", "sluice-operator"), ("Job", "sluice-uninstall")] {
            assert_fields(&objects, kind, name, &[(&*pod("securityContext"), context.clone())]);
        }
    }

    #[test]
    fn talos() {
        let objects = rendered("talos");
        let fleet = find(&objects, "ConfigMap", "sluice-fleet")["data"]["fleet.yaml"].as_str().unwrap();
        let fleet: sluice_plan::Fleet = serde_saphyr::from_str(fleet).unwrap();
        let ports: Vec<u16> = fleet.failsafe.ports.iter().map(|entry| entry.port).collect();
        assert_eq!(ports, [50000, 50001, 10250, 9443, 6443, 2379, 2380]);
    }

    #[test]
    fn three_replicas() {
        let objects = rendered("three-replicas");
        let claim = "/spec/volumeClaimTemplates/0/spec";
        let expected = [
            ("/spec/replicas", json!(3)),
            (&format!("{claim}/storageClassName"), json!("fast")),
            (&format!("{claim}/resources/requests/storage"), json!("4Gi")),
            (&pod("priorityClassName"), json!("system-cluster-critical")),
            (&pod("nodeSelector"), nodes_with("node-role.kubernetes.io/control-plane", "")),
            (&pod("tolerations/0/key"), json!("node-role.kubernetes.io/control-plane")),
            (
                &pod("affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution/0/topologyKey"),
                json!("kubernetes.io/hostname"),
            ),
        ];
        assert_fields(&objects, "StatefulSet", "sluice-operator", &expected);
        assert_fields(
            &objects,
            "PodDisruptionBudget",
            "sluice-operator",
            &[("/spec/maxUnavailable", json!(1))],
        );
    }

    #[test]
    fn existing_ca() {
        let objects = rendered("own-authority");
        assert_eq!(has(&objects, "Secret"), 0, "the Secret belongs to the user");
        let certificate = find(&objects, "ConfigMap", "sluice-ca")["data"]["ca.crt"].as_str().unwrap();
        assert!(certificate.starts_with("-----BEGIN CERTIFICATE-----\nMIIB"), "{certificate}");
        assert_eq!(objects, rendered("own-authority"), "the output is reproducible");
    }

    #[test]
    fn the_taint_can_have_another_key() {
        let with_key = |key: &str| {
            crate::chart::render(&["agent.readinessTaint=true", &format!("agent.readinessTaintKey={key:?}")])
        };
        let objects = with_key("example.com/starting").unwrap();
        assert!(operator_has_argument(&objects, "--readiness-taint-key=example.com/starting"));
        let text = format!("{objects:?}");
        assert!(
            text.contains("\"example.com/starting\"") && !text.contains("\"sluice.dev/agent-not-ready\"")
        );
        assert!(with_key("starting:NoSchedule").is_err());
    }

    #[test]
    fn taint() {
        let objects = rendered("taint");
        let key = json!("sluice.dev/agent-not-ready");
        assert!(operator_has_argument(&objects, "--readiness-taint"));
        // Pods that remove the taint or clean up must tolerate it.
        for (kind, name, own) in [
            ("StatefulSet", "sluice-operator", "infra"),
            ("DaemonSet", "sluice-agent", "edge"),
            ("Job", "sluice-uninstall", "infra"),
        ] {
            let expected =
                [(&*pod("tolerations/0/key"), json!(own)), (&pod("tolerations/1/key"), key.clone())];
            assert_fields(&objects, kind, name, &expected);
        }
        assert!(may_patch_nodes(&objects));
        assert!(!may_patch_nodes(&rendered("small")), "the permission is opt-in");
    }

    /// If agents tolerate only some taints, labels alone do not determine which nodes run one.
    #[test]
    fn the_operator_gets_the_agents_node_selector() {
        let told = |set: &str| {
            let objects = rendered(set);
            let kind = if set == "small" { "Deployment" } else { "StatefulSet" };
            let pod = &find(&objects, kind, "sluice-operator")["spec"]["template"]["spec"];
            let variables = pod["containers"][0]["env"].as_array().unwrap().iter();
            let mut found = variables.filter(|variable| variable["name"] == "SLUICE_AGENTS_ON");
            found.next().map(|variable| variable["value"].clone())
        };
        assert_eq!(told("small"), Some(json!("kubernetes.io/os=linux")));
        assert_eq!(told("edge"), Some(json!("kubernetes.io/os=linux,role=edge")));
        assert_eq!(told("taint"), None);
    }

    #[test]
    fn no_network_policy() {
        assert_eq!(has(&rendered("no-network-policy"), "NetworkPolicy"), 0);
        let usual = rendered("small");
        let chosen = |name| find(&usual, "NetworkPolicy", name)["spec"]["podSelector"].clone();
        for (kind, name) in [("Deployment", "sluice-operator"), ("DaemonSet", "sluice-agent")] {
            assert_eq!(chosen(name), find(&usual, kind, name)["spec"]["selector"], "{name}");
        }
        // By default, any address may connect.
        assert_fields(
            &usual,
            "NetworkPolicy",
            "sluice-operator",
            &[("/spec/ingress/0", json!({"ports": [AGENTS.clone()]}))],
        );
    }

    #[test]
    fn monitoring() {
        let objects = rendered("monitoring");
        for component in ["operator", "agent"] {
            let name = format!("sluice-{component}");
            let expected = [
                ("/spec/endpoints", json!([{"port": "metrics", "honorLabels": true, "interval": "15s"}])),
                ("/metadata/labels/release", json!("prometheus")),
            ];
            assert_fields(&objects, "ServiceMonitor", &name, &expected);
            // The monitor must select a Service that has the metrics port.
            let service = find(&objects, "Service", &name);
            let wanted = find(&objects, "ServiceMonitor", &name)["spec"]["selector"]["matchLabels"].clone();
            for (label, value) in wanted.as_object().unwrap() {
                assert_eq!(&service["metadata"]["labels"][label], value, "{name} {label}");
            }
            let ports = service["spec"]["ports"].as_array().unwrap();
            assert!(ports.iter().any(|port| port["name"] == "metrics"), "{service}");
            let scraper = json!([{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}]);
            let ingress = find(&objects, "NetworkPolicy", &name)["spec"]["ingress"].as_array().unwrap();
            assert_eq!(ingress.last().unwrap()["from"], scraper, "{name}");
        }
        let told = |kind: &str, component: &str, name: &str| {
            let container = &find(&objects, kind, &format!("sluice-{component}"))["spec"]["template"]["spec"]
                ["containers"][0];
            let variable =
                container["env"].as_array().unwrap().iter().find(|variable| variable["name"] == name);
            variable.map(|variable| variable["value"].clone())
        };
        for (kind, component) in [("StatefulSet", "operator"), ("DaemonSet", "agent")] {
            let endpoint = told(kind, component, "SLUICE_OTLP_ENDPOINT");
            assert_eq!(endpoint, Some(json!("http://collector.monitoring:4317")), "{component}");
        }
        assert_eq!(told("StatefulSet", "operator", "SLUICE_TRACED_NODES"), Some(json!("20")));
        let nodes = json!([{"ipBlock": {"cidr": "10.0.0.0/16"}}, {"ipBlock": {"cidr": "2001:db8::/48"}}]);
        assert_fields(&objects, "NetworkPolicy", "sluice-operator", &[("/spec/ingress/0/from", nodes)]);
        assert_fields(
            &objects,
            "PrometheusRule",
            "sluice",
            &[("/metadata/labels/release", json!("prometheus"))],
        );
        assert_fields(
            &objects,
            "ConfigMap",
            "sluice-dashboard",
            &[("/metadata/labels/grafana_dashboard", json!("1"))],
        );
    }

    #[test]
    fn crds_installed_separately() {
        let objects = rendered("definitions-apart");
        assert_eq!((has(&objects, "CustomResourceDefinition"), has(&objects, "PodMonitor")), (0, 2));
        assert_fields(
            &objects,
            "PodMonitor",
            "sluice-agent",
            &[("/spec/podMetricsEndpoints", json!([{"port": "metrics", "honorLabels": true}]))],
        );
    }

    #[test]
    fn edge() {
        let objects = rendered("edge");
        let expected = [
            ("/spec/updateStrategy/rollingUpdate/maxUnavailable", json!(1)),
            (&pod("nodeSelector"), nodes_with("role", "edge")),
            (&pod("imagePullSecrets"), json!([{"name": "registry"}])),
            (&pod("containers/0/image"), json!("registry.example/sluice/sluice-agent:1.2.3")),
            (&pod("containers/0/ports/0/hostPort"), json!(9999)),
            (&pod("volumes/0/hostPath/path"), json!("/mnt/state")),
        ];
        assert_fields(&objects, "DaemonSet", "sluice-agent", &expected);
        let fleet = find(&objects, "ConfigMap", "sluice-fleet")["data"]["fleet.yaml"].as_str().unwrap();
        let fleet: sluice_plan::Fleet = serde_saphyr::from_str(fleet).unwrap();
        assert_eq!(fleet.address_pools[0].name, "public");
        assert_eq!(find(&objects, "Role", "sluice-operator-lists")["metadata"]["namespace"], "lists");
    }

    #[test]
    fn protection() {
        let objects = rendered("protection");
        let fleet = find(&objects, "ConfigMap", "sluice-fleet")["data"]["fleet.yaml"].as_str().unwrap();
        let fleet: sluice_plan::Fleet = serde_saphyr::from_str(fleet).unwrap();
        assert_eq!(fleet.sampling.max_fleet_samples_per_second, 1_000_000);
        assert_eq!(fleet.sflow.collectors.len(), 2);
        assert_eq!(fleet.notifications.webhooks[0].url_from_env.as_deref(), Some("SLACK_WEBHOOK"));
        assert!(sluice_admit::admit_fleet(fleet).is_ok());
        let port = json!({"name": "sflow", "containerPort": 6343, "protocol": "UDP"});
        assert_fields(
            &objects,
            "StatefulSet",
            "sluice-operator",
            &[(pod("containers/0/ports/2").as_str(), port)],
        );
        let rule = json!({
            "ports": [{"port": "sflow", "protocol": "UDP"}],
            "from": [{"ipBlock": {"cidr": "192.0.2.0/28"}}, {"ipBlock": {"cidr": "2001:db8:1::/64"}}]
        });
        assert_fields(&objects, "NetworkPolicy", "sluice-operator", &[("/spec/ingress/3", rule)]);
    }

    #[test]
    fn invalid_protection_values_are_rejected() {
        for (setting, field) in [
            // A NetworkPolicy rule without peers would admit every address.
            (r#"fleet.sflow={"listen": "0.0.0.0:6343"}"#, "senders"),
            (r#"fleet.sflow={"listen": "0.0.0.0:6343", "senders": []}"#, "senders"),
            (r#"fleet.sflow.collectors=["collector.example:6343"]"#, "collectors"),
            (r#"fleet.notifications.webhooks=[{"format": "Slack"}]"#, "webhooks"),
            ("fleet.sampling.maxSamplesPerSecond=0", "maxSamplesPerSecond"),
        ] {
            let error = format!("{:#}", render(&[setting]).unwrap_err());
            assert!(error.contains("specifications of the schema") && error.contains(field), "{error}");
        }
    }
}

#[test]
fn the_pod_that_check_submits_has_the_defaults_of_the_chart() {
    let objects = render(&[]).unwrap();
    let agent = &find(&objects, "DaemonSet", "sluice-agent")["spec"]["template"];
    let submitted = &parse(include_str!("../../../cli/src/check/agent-pod.yaml")).unwrap()[0];
    for pointer in [
        "/spec/priorityClassName",
        "/spec/hostNetwork",
        "/spec/containers/0/securityContext",
        "/spec/containers/0/resources",
        "/spec/volumes/0",
        "/spec/volumes/1",
        "/spec/volumes/2",
        "/spec/volumes/3",
    ] {
        assert_eq!(submitted.pointer(pointer).unwrap(), agent.pointer(pointer).unwrap(), "{pointer}");
    }
}

#[test]
fn the_operator_pod_that_check_submits_has_the_defaults_of_the_chart() {
    let objects = render(&[]).unwrap();
    let operator = &find(&objects, "StatefulSet", "sluice-operator")["spec"]["template"];
    let submitted = &parse(include_str!("../../../cli/src/check/operator-pod.yaml")).unwrap()[0];
    for pointer in [
        "/spec/priorityClassName",
        "/spec/hostNetwork",
        "/spec/securityContext",
        "/spec/containers/0/securityContext",
        "/spec/containers/0/resources",
    ] {
        assert_eq!(submitted.pointer(pointer).unwrap(), operator.pointer(pointer).unwrap(), "{pointer}");
    }
}
