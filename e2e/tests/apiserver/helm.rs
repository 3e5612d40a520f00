//! Tests installs and upgrades of the chart against a real API server, where no pod starts.

use std::process::Command;

use serde_json::json;
use sluice_e2e::harness::cluster::{Cluster, output};
use sluice_testkit::process::{eventually, program};

use super::PATIENCE;
use super::server::NAMESPACE;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/sluice");

/// Installs or upgrades the release.
fn deploy(cluster: &Cluster, namespace: &str, flags: &[&str]) -> anyhow::Result<String> {
    let command = ["upgrade", "--install", "sluice", CHART, "--create-namespace", "--namespace", namespace];
    cluster.helm(&[&command, &["--set=operator.persistence.enabled=false"][..], flags].concat())
}

/// Runs kubectl in Sluice's namespace.
fn kubectl(cluster: &Cluster, line: &str) -> String {
    cluster.kubectl(&Vec::from_iter(line.split(' ').chain(["-n", NAMESPACE]))).unwrap()
}

/// The command of the uninstall Job.
fn uninstall_command(cluster: &Cluster) -> Command {
    let mut command = Command::new(program("kubectl-sluice").unwrap());
    cluster.meant_by(&mut command).args(["detach", "--all", "--uninstall", "--ignore-unreached"]);
    command
}

mod slow {
    use super::*;

    #[test]
    fn kept_crds_move_to_a_new_namespace_but_a_running_release_keeps_what_it_has() {
        let cluster = &Cluster::api("slhn").unwrap();
        deploy(cluster, "first", &[]).unwrap();
        deploy(cluster, NAMESPACE, &["--set=fullnameOverride=second"]).expect_err("the CRDs are in use");
        let render =
            ["template", "sluice", CHART, "-n", "default", "--show-only=templates/operator-rbac.yaml"];
        let error = format!("{:#}", cluster.apply(&cluster.helm(&render).unwrap()).unwrap_err());
        assert!(error.contains("sluice-only-operator"), "{error}");
        let bound = kubectl(cluster, "get clusterrolebinding/sluice-only-operator -o=jsonpath={..namespace}");
        assert!(bound.contains("first") && !bound.contains("default"), "{bound}");

        let uids = || kubectl(cluster, "get crds -o=jsonpath={.items[*].metadata.uid}");
        let before = uids();
        cluster.helm(&["uninstall", "sluice", "-n", "first", "--no-hooks"]).unwrap();
        deploy(cluster, NAMESPACE, &[]).unwrap();
        deploy(cluster, NAMESPACE, &[]).unwrap();
        assert_eq!(uids(), before);
        let manifest = cluster.helm(&["get", "manifest", "sluice", "-n", NAMESPACE]).unwrap();
        assert!(manifest.contains("name: xdpfilters.sluice.dev"), "the upgrade has adopted the CRDs");
    }

    #[test]
    fn the_uninstall_needs_no_crds() {
        let cluster = &Cluster::api("slhu").unwrap();
        deploy(cluster, NAMESPACE, &["--set=crds.install=false"]).unwrap();
        let mut command = uninstall_command(cluster);
        let job = std::thread::spawn(move || command.output().unwrap());

        // This is the DaemonSet controller's part.
        let patch = format!("--patch={}", json!({"status": {"observedGeneration": 1}}));
        let observe = ["patch", "daemonset/sluice-detach", "-n", NAMESPACE, "--subresource=status", &patch];
        eventually(PATIENCE, || Ok(cluster.kubectl(&observe).ok())).unwrap();

        let ended = job.join().unwrap();
        let warnings = String::from_utf8_lossy(&ended.stderr);
        assert!(ended.status.success() && !warnings.contains("warning:"), "{warnings}");
        assert_eq!(kubectl(cluster, "get daemonsets,deployments -o=name"), "");
    }

    #[test]
    fn an_applied_uninstall_job_leaves_the_agents() {
        let cluster = &Cluster::api("slha").unwrap();
        kubectl(cluster, &format!("create namespace {NAMESPACE}"));
        let render =
            ["template", "sluice", CHART, "-n", NAMESPACE, "--skip-tests", "--set=crds.install=false"];
        cluster.apply(&cluster.helm(&render).unwrap()).unwrap();

        // This is the kubelet's part.
        let variable = |field: &str| {
            kubectl(cluster, &format!("get job/sluice-uninstall -o=jsonpath={{..env[0].{field}}}"))
        };
        let config_map = variable("valueFrom.configMapKeyRef.name");
        let key = variable("valueFrom.configMapKeyRef.key");
        let value = kubectl(cluster, &format!("get configmap/{config_map} -o=jsonpath={{.data.{key}}}"));
        let printed = output(uninstall_command(cluster).env(variable("name"), value)).unwrap();

        assert!(printed.contains("nothing was detached"), "{printed}");
        assert_eq!(kubectl(cluster, "get daemonsets -o=name").trim(), "daemonset.apps/sluice-agent");
    }

    #[test]
    fn a_new_image_is_checked_where_a_pod_runs_and_a_quota_has_room() {
        let cluster = &Cluster::api("slhi").unwrap();
        deploy(cluster, NAMESPACE, &["--set=crds.install=false"]).unwrap();
        let is_checked = |tag: &str| {
            let flags = ["--set=crds.install=false", "--dry-run=server", &format!("--set=image.tag={tag}")];
            deploy(cluster, NAMESPACE, &flags).unwrap().contains("sluice-check-agent-image")
        };
        assert!(!is_checked("new"), "no agent runs");

        let status = json!({"status": {"currentNumberScheduled": 1}});
        kubectl(cluster, &format!("patch daemonset/sluice-agent --subresource=status --patch={status}"));
        assert!(is_checked("new"));
        assert!(!is_checked(""), "the image is the same");

        kubectl(cluster, "create quota wide --hard=pods=1G,requests.memory=1Gi");
        assert!(is_checked("new"));
        kubectl(cluster, "create quota narrow --hard=requests.cpu=5m");
        assert!(!is_checked("new"), "the quota would reject the pod");
    }
}
