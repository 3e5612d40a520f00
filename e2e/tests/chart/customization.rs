//! Tests the values that customize names, images, pods and monitors.

use serde_json::{Value, json};

use super::values::{assert_fields, pod, rendered};
use super::{find, render};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const OWNER: &str = "/spec/template/metadata/annotations/example.com~1owner";

fn last(list: &Value) -> &Value {
    list.as_array().unwrap().last().unwrap()
}

mod slow {
    use super::*;

    #[test]
    fn each_image_can_be_overridden() {
        let objects = rendered("customized");
        let digest = "0123456789abcdef".repeat(4);
        let operator =
            format!("registry.example/mirror/operator:{}@sha256:{digest}", env!("CARGO_PKG_VERSION"));
        for (kind, name, image, policy) in [
            ("StatefulSet", "sluice-operator", operator.as_str(), "IfNotPresent"),
            ("DaemonSet", "sluice-agent", "localhost/sluice-agent:1.2.3", "Always"),
            ("Job", "xdp-uninstall", "registry.example/mirror/cli:1.2.3", "IfNotPresent"),
        ] {
            let container = &find(&objects, kind, name)["spec"]["template"]["spec"]["containers"][0];
            assert_eq!(container["image"], image);
            assert_eq!(container["imagePullPolicy"], policy);
        }
        for setting in
            [r#"agent.image.digest="0123""#, r#"agent.image.repository="registry.example/agent:1""#]
        {
            assert!(render(&[setting]).is_err(), "{setting}");
        }
    }

    #[test]
    fn pods_get_extra_settings() {
        let objects = rendered("customized");
        for (kind, component, argument, variable) in [
            ("StatefulSet", "operator", "--traced-nodes=10", "HTTPS_PROXY"),
            ("DaemonSet", "agent", "--report-interval=5s", "SLUICE_SET_PREFIXES"),
        ] {
            let name = format!("sluice-{component}");
            let template = &find(&objects, kind, &name)["spec"]["template"];
            assert_eq!(template["metadata"]["labels"]["tier"], component);
            assert_eq!(template["metadata"]["labels"]["team"], "network");
            assert_fields(&objects, kind, &name, &[(OWNER, json!(component))]);
            let container = &template["spec"]["containers"][0];
            assert_eq!(*last(&container["args"]), argument);
            assert_eq!(last(&container["env"])["name"], variable);
            assert_eq!(last(&container["volumeMounts"])["name"], "scratch");
            assert_eq!(last(&template["spec"]["volumes"])["name"], "scratch");
        }
        assert_fields(&objects, "Job", "xdp-uninstall", &[(OWNER, json!("cli"))]);
    }

    #[test]
    fn security_contexts_are_merged_over_the_defaults() {
        let objects = rendered("customized");
        let check = |kind: &str, name: &str, path: &str, value: Value| {
            assert_fields(&objects, kind, name, &[(pod(path).as_str(), value)]);
        };
        let operator = |path: &str, value: Value| check("StatefulSet", "sluice-operator", path, value);
        operator("securityContext/runAsUser", json!(1000));
        operator("securityContext/runAsNonRoot", json!(true));
        operator("containers/0/securityContext/readOnlyRootFilesystem", json!(false));
        let agent = |path: &str, value: Value| check("DaemonSet", "sluice-agent", path, value);
        agent("securityContext/supplementalGroups", json!([1000]));
        agent("containers/0/securityContext/seLinuxOptions/type", json!("sluice_agent_t"));
        agent(
            "containers/0/securityContext/capabilities/add",
            json!(["BPF", "NET_ADMIN", "NET_RAW", "PERFMON"]),
        );

        let objects = render(&[r#"operator.podSecurityContext={"runAsUser": null}"#]).unwrap();
        let operator = &find(&objects, "StatefulSet", "sluice-operator")["spec"]["template"]["spec"];
        assert!(operator["securityContext"].get("runAsUser").is_none(), "null removes a default");
    }

    #[test]
    fn custom_affinity_keeps_replicas_on_different_nodes() {
        let objects = rendered("customized");
        let affinity =
            &find(&objects, "StatefulSet", "sluice-operator")["spec"]["template"]["spec"]["affinity"];
        assert_eq!(affinity["podAntiAffinity"][REQUIRED][0]["topologyKey"], "kubernetes.io/hostname");
        assert_eq!(affinity["podAntiAffinity"][REQUIRED][1]["topologyKey"], "example.com/rack");
        let job = &find(&objects, "Job", "xdp-uninstall")["spec"]["template"]["spec"];
        assert_eq!(job["affinity"], json!({"nodeAffinity": affinity["nodeAffinity"]}));
    }

    /// Otherwise the operator would count the excluded nodes as unreachable, and policies would never become Ready.
    #[test]
    fn nodes_excluded_by_affinity_are_not_expected_to_run_an_agent() {
        let objects = rendered("customized");
        let agent = &find(&objects, "DaemonSet", "sluice-agent")["spec"]["template"]["spec"];
        assert!(agent["affinity"]["nodeAffinity"][REQUIRED].is_object());
        let operator = find(&objects, "StatefulSet", "sluice-operator");
        assert!(!operator.to_string().contains("SLUICE_AGENTS_ON"));
    }

    #[test]
    fn selector_labels_cannot_be_overridden() {
        for key in ["commonLabels", "operator.podLabels", "agent.podLabels", "cli.podLabels"] {
            let setting = format!("{key}={}", json!({"app.kubernetes.io/component": "other"}));
            let error = format!("{:#}", render(&[setting.as_str()]).unwrap_err());
            assert!(error.contains("app.kubernetes.io/component cannot be overridden"), "{error}");
        }
    }

    #[test]
    fn name_overrides_keep_the_names_that_programs_look_up() {
        let objects = rendered("customized");
        let mut fixed = Vec::new();
        for object in objects.iter().filter(|object| object["kind"] != "CustomResourceDefinition") {
            let name = object["metadata"]["name"].as_str().unwrap();
            assert_eq!(object["metadata"]["labels"]["app.kubernetes.io/name"], "xdp", "{name}");
            if !name.starts_with("xdp") {
                fixed.push(format!("{} {name}", object["kind"].as_str().unwrap()));
            }
        }
        fixed.sort();
        let expected = [
            "ConfigMap sluice-ca",
            "ConfigMap sluice-operator-addresses",
            "DaemonSet sluice-agent",
            "Secret sluice-ca",
            "Service sluice-operator",
            "ServiceAccount sluice-agent",
            "StatefulSet sluice-operator",
        ];
        assert_eq!(fixed, expected);
    }

    #[test]
    fn references_follow_name_overrides() {
        let objects = rendered("customized");
        for binding in objects.iter().filter(|object| object["roleRef"].is_object()) {
            for reference in [&binding["roleRef"], &binding["subjects"][0]] {
                find(&objects, reference["kind"].as_str().unwrap(), reference["name"].as_str().unwrap());
            }
        }
        for spec in objects.iter().filter_map(|object| object.pointer("/spec/template/spec")) {
            if spec["automountServiceAccountToken"] != false || spec["serviceAccountName"].is_string() {
                find(&objects, "ServiceAccount", spec["serviceAccountName"].as_str().unwrap());
            }
            let volumes = spec["volumes"].as_array().into_iter().flatten();
            for name in volumes.filter_map(|volume| volume["configMap"]["name"].as_str()) {
                find(&objects, "ConfigMap", name);
            }
        }
    }

    #[test]
    fn monitors_get_relabelings() {
        let objects = rendered("customized");
        for name in ["xdp-operator", "xdp-agent"] {
            let endpoint = &find(&objects, "PodMonitor", name)["spec"]["podMetricsEndpoints"][0];
            assert_eq!(endpoint["scrapeTimeout"], "5s");
            assert_eq!(endpoint["relabelings"][0]["targetLabel"], "node");
            assert_eq!(endpoint["metricRelabelings"][0]["action"], "drop");
        }
    }
}
