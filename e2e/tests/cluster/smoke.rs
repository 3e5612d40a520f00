//! Smoke test that installs the current chart once with Helm and sends traffic.
//!
//! This is the cluster test that `make test` runs.

use sluice_e2e::harness::cluster::{Cluster, Release};
use sluice_e2e::harness::scenarios::Scenarios;

use super::users::User;
use super::{NAMESPACE, NODES, checks, default_drop, install, services};

/// Installs one operator replica and lets it create the CA. The long test covers three replicas and an existing CA.
pub fn install_with_defaults(cluster: &Cluster, has_volume: bool) {
    install::prepare_nodes(cluster, &NODES);
    helm_with_defaults(cluster, "install", &install::chart(), has_volume);
}

/// `verb` is `install` or `upgrade`.
pub fn helm_with_defaults(cluster: &Cluster, verb: &str, chart: &str, has_volume: bool) {
    let command = [verb, "sluice", chart, "--namespace", NAMESPACE, "--create-namespace"];
    let wait = ["--wait", "--timeout", install::PATIENT_HELM];
    let values = [
        ["--set", "image.pullPolicy=Never"],
        ["--set", &format!("operator.persistence.enabled={has_volume},operator.persistence.storageClass=-")],
        ["--set", "services.default=true"],
        ["--set-json", install::POOLS],
    ];
    cluster.helm(&[&command[..], &wait, values.as_flattened()].concat()).unwrap();
}

#[test]
fn helm_install_enforces_the_examples_on_real_frames() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::with_nodes("sls", &NODES, &[Release::this().unwrap()]).unwrap();
    install_with_defaults(&cluster, false);
    let mut scenarios = Scenarios::from_env();
    scenarios.run("unprivileged", || install::agents_run_unprivileged(&cluster));
    scenarios.run("helm-test", || {
        let report = cluster.helm(&["test", "sluice", "--namespace", NAMESPACE, "--logs"]).unwrap();
        assert!(report.contains("connected"), "{report}");
    });
    scenarios.try_run("resume", || {
        let resume =
            ["exec", "--namespace", NAMESPACE, "daemonset/sluice-agent", "--", "sluice-agent", "resume"];
        cluster.kubectl(&resume).map(drop)
    });

    let _backends = install::serve_backends(&cluster);
    checks::apply_examples(&cluster);
    let [viewer, ..] = User::create(&cluster, directory.path());
    scenarios.run("port-forward", || User::viewer_may_not_forward_to_an_agent(&cluster));
    scenarios.run("frames", || checks::frames_are_filtered(&cluster, &viewer));
    scenarios.run("failsafe", || checks::the_failsafe_prevents_a_lockout(&cluster));
    scenarios.run("deletion", || checks::deleted_policies_are_detached(&cluster));
    scenarios.run("service", || services::a_deployment_answers_through_a_restart(&cluster));
    scenarios.run("default-drop", || default_drop::keeps_the_cluster_working(&cluster));
}
