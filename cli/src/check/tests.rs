use serde::de::DeserializeOwned;
use serde_json::Value;

use super::outcome::Assessment;
use super::*;

fn object<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn node(kernel: &str, labels: Value) -> k8s_openapi::api::core::v1::Node {
    object(
        json!({"metadata": {"name": "a", "labels": labels}, "status": {"nodeInfo": {"kernelVersion": kernel}}}),
    )
}

fn daemon_sets(names: &[&str]) -> facts::Fact<Vec<k8s_openapi::api::apps::v1::DaemonSet>> {
    let set = |name: &&str| {
        name.split_once('/')
            .map(|(namespace, name)| json!({"metadata": {"namespace": namespace, "name": name}}))
    };
    Ok(names.iter().filter_map(set).map(object).collect())
}

fn healthy() -> Facts {
    let class = json!({"metadata": {"name": "fast", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}});
    Facts {
        namespace: "sluice-system".into(),
        version: "v1.34.3-eks-1".into(),
        nodes: Ok(vec![node("6.12.0-1-amd64", json!({}))]),
        daemon_sets: daemon_sets(&["kube-flannel/kube-flannel-ds", "kube-system/kube-proxy"]),
        services: Ok(Vec::new()),
        cilium: Ok(None),
        felix: Ok(None),
        kube_proxy: Ok(Some(json!({"mode": ""}))),
        storage_classes: Ok(vec![object(class)]),
        volumes: Ok(Vec::new()),
        csi_drivers: Ok(Vec::new()),
        namespace_labels: Ok(Some(
            [("pod-security.kubernetes.io/enforce".into(), "privileged".into())].into(),
        )),
        operator: Ok(None),
        claims: Ok(Vec::new()),
    }
}

fn not_passed(facts: &Facts) -> Vec<(&'static str, Verdict)> {
    let outcomes = evaluate(facts).into_iter().map(|outcome| (outcome.name, outcome.result));
    outcomes.filter(|(_, result)| *result != Verdict::Passed).collect()
}

#[test]
fn each_problem_affects_only_its_own_check() {
    use Verdict::{Failed, Unknown, Warning};
    assert_eq!(not_passed(&healthy()), []);
    assert_eq!(not_passed(&Facts { storage_classes: Ok(Vec::new()), ..healthy() }), []);
    let excluded = json!({"node.kubernetes.io/exclude-from-external-load-balancers": ""});
    let accelerated = [("bpf-lb-acceleration".into(), "native".into())].into();
    let baseline = [("pod-security.kubernetes.io/enforce".into(), "baseline".into())].into();
    let served = json!({"metadata": {"name": "web"}, "spec": {}, "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}});
    let metallb = daemon_sets(&["kube-system/kindnet", "kube-system/kube-proxy", "metallb-system/speaker"]);
    for (facts, expected) in [
        (Facts { version: "v1.9.1".into(), ..healthy() }, ("kubernetes", Failed)),
        (Facts { nodes: Ok(vec![node("5.15.0-91-generic", json!({}))]), ..healthy() }, ("kernels", Failed)),
        (
            Facts { nodes: Ok(vec![node("5.14.0-427.el9.x86_64", json!({}))]), ..healthy() },
            ("kernels", Warning),
        ),
        (Facts { nodes: Ok(vec![node("", json!({}))]), ..healthy() }, ("kernels", Unknown)),
        (Facts { nodes: Ok(vec![node("6.1.0", excluded)]), ..healthy() }, ("exclusion-label", Warning)),
        (Facts { cilium: Ok(Some(accelerated)), ..healthy() }, ("cilium-xdp", Failed)),
        (Facts { felix: Ok(Some(Value::Null)), ..healthy() }, ("calico-xdp", Warning)),
        (Facts { kube_proxy: Ok(Some(json!({"mode": "ipvs"}))), ..healthy() }, ("strict-arp", Warning)),
        (Facts { daemon_sets: metallb, ..healthy() }, ("other-load-balancers", Warning)),
        (Facts { services: Ok(vec![object(served)]), ..healthy() }, ("other-load-balancers", Warning)),
        (Facts { namespace_labels: Ok(Some(baseline)), ..healthy() }, ("pod-security", Failed)),
        (Facts { namespace_labels: Ok(None), ..healthy() }, ("pod-security", Unknown)),
    ] {
        assert_eq!(not_passed(&facts), [expected]);
    }
}

#[test]
fn nodes_in_containers_need_the_mount() {
    for (provider, label, system, is_needed) in [
        ("kind://docker/kind/kind-worker", "", "Debian", true),
        ("k3s://k3d-demo-server-0", "", "K3s", true),
        ("k3s://server", "", "Debian", false),
        ("", "", "Docker Desktop", true),
        ("", "minikube.k8s.io/name", "Ubuntu", true),
        ("", "minikube.k8s.io/name", "Buildroot 2025.02", false),
    ] {
        let node = json!({"metadata": {"labels": {label: ""}}, "spec": {"providerID": provider}, "status": {"nodeInfo": {"osImage": system}}});
        let fix = cluster::bpffs(&Facts { nodes: Ok(vec![object(node)]), ..healthy() }).unwrap().fix;
        assert_eq!(fix.is_some(), is_needed, "{provider} {system}");
    }
}

#[test]
fn one_ready_agent_does_not_prove_that_other_nodes_have_bpffs() {
    for (ready, is_needed) in [(1, true), (2, false)] {
        let metadata = json!({"namespace": "sluice-system", "labels": {"app.kubernetes.io/name": "sluice"}});
        let agents =
            json!({"metadata": metadata, "status": {"numberReady": ready, "desiredNumberScheduled": 2}});
        let nodes = Ok(vec![object(json!({"spec": {"providerID": "kind://docker/kind/b"}}))]);
        let facts = Facts { nodes, daemon_sets: Ok(vec![object(agents)]), ..healthy() };
        assert_eq!(cluster::bpffs(&facts).unwrap().fix.is_some(), is_needed);
    }
}

#[test]
fn a_replacement_makes_the_leftover_settings_of_kube_proxy_irrelevant() {
    let facts = Facts {
        cilium: Ok(Some([("kube-proxy-replacement".into(), "true".into())].into())),
        daemon_sets: daemon_sets(&["kube-system/cilium"]),
        kube_proxy: Ok(Some(json!({"mode": "ipvs"}))),
        ..healthy()
    };
    assert_eq!(not_passed(&facts), []);
    let messages: Vec<String> = evaluate(&facts).into_iter().map(|outcome| outcome.message).collect();
    assert_eq!(messages[2..4], ["Cilium", "Cilium's kube-proxy replacement"]);
}

#[test]
fn nodes_of_another_architecture_are_reported_unless_the_agents_select_them() {
    let with = |architectures: &[&str]| {
        let nodes = architectures.iter().map(|name| node("6.1.0", json!({"kubernetes.io/arch": name})));
        Facts { nodes: Ok(nodes.collect()), ..healthy() }
    };
    assert_eq!(not_passed(&with(&["amd64", "arm64"])), [("architecture", Verdict::Warning)]);
    assert_eq!(not_passed(&with(&["riscv64"])), [("architecture", Verdict::Failed)]);
    let mut facts = with(&["arm64"]);
    assert_eq!(not_passed(&facts), [("architecture", Verdict::Warning)]);
    facts.daemon_sets.as_mut().unwrap().push(object(json!({
        "metadata": {"namespace": "sluice-system", "labels": {"app.kubernetes.io/name": "sluice"}},
        "spec": {"template": {"spec": {"nodeSelector": {"kubernetes.io/arch": "arm64"}}}},
    })));
    assert_eq!(not_passed(&facts), []);
    facts.nodes = with(&["amd64"]).nodes;
    assert_eq!(not_passed(&facts), [("architecture", Verdict::Failed)]);
}

#[test]
fn a_storage_class_without_a_provisioner_needs_a_free_volume() {
    let mut facts = healthy();
    facts.storage_classes.as_mut().unwrap()[0].provisioner = "kubernetes.io/no-provisioner".into();
    for (class, claim, phase, is_usable) in [
        ("fast", None, "Available", true),
        ("slow", None, "Available", false),
        ("fast", Some("database"), "Bound", false),
        ("fast", Some("data-sluice-operator-0"), "Bound", true),
        ("fast", Some("data-sluice-operator-0"), "Released", false),
    ] {
        let spec = json!({"storageClassName": class, "claimRef": claim.map(|name| json!({"name": name}))});
        facts.volumes = Ok(vec![object(json!({"spec": spec, "status": {"phase": phase}}))]);
        assert_eq!(not_passed(&facts).is_empty(), is_usable, "{class} {claim:?} {phase}");
    }
}

#[test]
fn a_storage_class_without_its_driver_is_not_recommended() {
    for (provisioner, is_default) in [("kubernetes.io/aws-ebs", "false"), ("ebs.csi.aws.com", "true")] {
        let metadata = json!({"name": "gp2", "annotations": {"storageclass.kubernetes.io/is-default-class": is_default}});
        let class = object(json!({"metadata": metadata, "provisioner": provisioner}));
        let mut facts = Facts { storage_classes: Ok(vec![class]), ..healthy() };
        let Assessment { verdict, message, fix } = storage::storage(&facts).unwrap();
        assert_eq!(verdict, Verdict::Warning);
        assert!(message.contains("ebs.csi.aws.com") && !fix.unwrap().contains("gp2"), "{message}");
        facts.csi_drivers = Ok(vec![object(json!({"metadata": {"name": "ebs.csi.aws.com"}}))]);
        let Assessment { message, fix, .. } = storage::storage(&facts).unwrap();
        assert!(!message.contains("driver") && fix.unwrap_or(message).contains("gp2"));
    }
}
