//! Tests the Jobs that check the images, as Argo CD renders them.

use serde_json::json;

use super::{find, render};

#[test]
fn each_image_is_started_before_an_upgrade_and_needs_nothing_of_the_release() {
    let objects = render(&[r#"image.tag="wrong""#, r#"imagePullSecrets=[{"name": "registry"}]"#]).unwrap();
    for component in ["operator", "agent"] {
        let job = find(&objects, "Job", &format!("sluice-check-{component}-image"));
        assert_eq!(job["metadata"]["annotations"]["helm.sh/hook"], "pre-upgrade");
        let pod = &job["spec"]["template"]["spec"];
        assert_eq!(pod["containers"][0]["image"], format!("localhost/sluice-{component}:wrong"));
        assert_eq!(pod["imagePullSecrets"], json!([{"name": "registry"}]));
        assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
        for field in ["serviceAccountName", "hostNetwork", "priorityClassName", "volumes"] {
            assert!(pod[field].is_null(), "{field}");
        }
    }
}

#[test]
fn the_check_needs_no_labelled_node_and_avoids_nodes_that_are_down() {
    let objects = render(&[r#"agent.nodeSelector={"role": "edge"}"#]).unwrap();
    let pod = &find(&objects, "Job", "sluice-check-agent-image")["spec"]["template"]["spec"];
    assert_eq!(pod["nodeSelector"], json!({"kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"}));
    let preferred = &pod["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"];
    assert_eq!(preferred[0]["preference"]["matchExpressions"][0]["key"], "role");
    let expected = json!([
        {"operator": "Exists", "effect": "NoSchedule"},
        {"key": "node.kubernetes.io/unreachable", "operator": "Equal", "value": "never", "effect": "NoExecute"},
        {"key": "node.kubernetes.io/not-ready", "operator": "Equal", "value": "never", "effect": "NoExecute"},
    ]);
    assert_eq!(pod["tolerations"], expected);
}

#[test]
fn the_check_can_be_disabled() {
    let objects = render(&["upgrade.checkImages=false"]).unwrap();
    assert!(!json!(objects).to_string().contains("pre-upgrade"));
}
