//! Applies a history of `examples/gitops` to a cluster, and checks health and packets after each commit.

mod controller;

use sluice_e2e::harness::cluster::{Cluster, Release};
use sluice_e2e::harness::scenarios::Scenarios;

use super::NODES;
use super::doc_commands::Terminal;
use controller::Controller;

const EDGE: &str = "base/edge.yaml";
const ROLLOUT: &str = "production/edge.yaml";
const RESOURCES: &str = "base/kustomization.yaml";
const PARTNER_PORTS: [u16; 3] = [514, 2055, 8125];
const RENDER: &str = "helm template sluice $CHECKOUT/charts/sluice -n sluice-system --kube-version 1.37.0 -f sluice/values.yaml \
                      --set image.registry=localhost,image.pullPolicy=Never";

fn install(git: &Controller) {
    git.run("kubectl label nodes --all role=edge; gitops sync sluice/namespace.yaml /dev/null");
    git.run(&format!(
        "{RENDER} --no-hooks >chart.yaml; gitops sync chart.yaml /dev/null; gitops wait chart.yaml 180"
    ));
    git.commit(&[
        (ROLLOUT, "10m", "1s"),
        // This command is left over from an earlier cluster.
        (ROLLOUT, "{name: edge}", "{name: edge, annotations: {sluice.dev/rollout: promote@2}}"),
    ]);
    git.expect_health("edge", "Healthy", "3 of 3");
    assert_eq!((git.open([1900, 5000]), git.open(PARTNER_PORTS)), ([0, 3], [0; 3]));
    git.commit(&[("base/partners.txt", "198.51.100.0/24", "172.30.0.10")]);
    git.expect_health("syslog", "Healthy", "3 of 3");
    assert_eq!(git.open(PARTNER_PORTS), [3; 3]);
    let actions = git.sync();
    assert!(actions.trim().lines().all(|line| line.ends_with(" unchanged")), "{actions}");
}

/// Commits `base/extra.yaml` with a Drop filter for each port.
fn add_filters(git: &Controller, role: &str, ports: &[u16]) {
    let filter = |port| {
        format!(
            "---
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {{name: port-{port}}}
spec:
  nodeSelector: {{matchLabels: {{role: {role}}}}}
  interfaces: {{names: [eth0]}}
  rules: [{{name: closed, action: Drop, match: {{protocols: [UDP], destinationPorts: ['{port}']}}}}]
"
        )
    };
    std::fs::write(
        git.repository.path("policies/base/extra.yaml"),
        String::from_iter(ports.iter().map(filter)),
    )
    .unwrap();
    git.commit(&[(RESOURCES, "- edge.yaml", "- edge.yaml\n- extra.yaml")]);
}

fn typo_and_fix(git: &Controller) {
    add_filters(git, "egde", &[5000]);
    git.expect_health("port-5000", "Degraded", "no node is selected");
    assert_eq!(git.open([1900, 5000]), [0, 3]);
    git.commit(&[("base/extra.yaml", "egde", "edge")]);
    git.expect_health("port-5000", "Healthy", "3 of 3");
    assert_eq!(git.open([1900, 5000]), [0, 0]);
    git.commit(&[(RESOURCES, "- extra.yaml", "")]);
    git.wait_for_open([5000], [3]);
}

fn pause_and_revert(git: &Controller, terminal: &Terminal) {
    git.commit(&[(EDGE, "1900", "1901"), (ROLLOUT, "1s", "1h")]);
    git.expect_health("edge", "Progressing", "holding");
    assert_eq!(git.open([1900, 1901]), [1, 2], "the old promote@2 has no effect");

    terminal.run("kubectl sluice rollout pause edge").unwrap();
    git.expect_health("edge", "Suspended", "paused");
    // The new generation proves that the status is from after the sync.
    git.commit(&[(ROLLOUT, "1h", "2h")]);
    git.expect_health("edge", "Suspended", "generation 3");
    assert_eq!(git.open([1900, 1901]), [1, 2]);
    terminal.run("kubectl sluice rollout resume edge").unwrap();
    git.expect_health("edge", "Progressing", "holding");

    git.commit(&[(EDGE, "1901", "1900")]);
    git.expect_health("edge", "Healthy", "3 of 3");
    assert_eq!(git.open([1900, 1901]), [0, 3]);
}

/// The node that fails is the rollout's only canary.
fn node_down(git: &mut Controller) {
    let operator =
        git.run("kubectl get pods -n sluice-system -l app.kubernetes.io/component=operator -o wide");
    let down = git.nodes.remove(NODES.iter().position(|node| !operator.contains(node)).unwrap());
    git.cluster.script("node.sh", &["stop", down]).unwrap();
    let named = format!("Kubernetes reports {down} as down");
    git.expect_health("edge", "Healthy", &named);
    let canary = format!("rollout:\n    canary: {{matchLabels: {{kubernetes.io/hostname: {down}}}}}");
    git.commit(&[(EDGE, "1900", "1902"), (ROLLOUT, "rollout:\n", &format!("{canary}\n"))]);
    git.expect_health("edge", "Progressing", "holding");
    assert_eq!(git.open([1900, 1902]), [1, 1], "another node is the canary");
    git.commit(&[(ROLLOUT, "2h", "1s")]);
    git.expect_health("edge", "Healthy", &named);
    assert_eq!(git.open([1900, 1902]), [2, 0]);

    git.cluster.script("node.sh", &["start", down]).unwrap();
    git.nodes.push(down);
    git.expect_health("edge", "Healthy", "3 of 3");
    assert_eq!(git.open([1900, 1902]), [3, 0]);
}

/// Follows the guide. The filter leaves its application before the other one applies it, which is the worse order.
fn move_to_another_application(git: &Controller) {
    let uid = || git.run("kubectl get xdpfilter/collectors -o jsonpath={.metadata.uid}");
    let (before, plain) = (uid(), "{name: collectors}");
    let protected = "{name: collectors, annotations: {kustomize.toolkit.fluxcd.io/prune: disabled}}";
    git.commit(&[("base/collectors.yaml", plain, protected)]);
    git.commit(&[(RESOURCES, "- collectors.yaml", "# moved")]);
    git.commit(&[(RESOURCES, "# moved", "- collectors.yaml"), ("base/collectors.yaml", protected, plain)]);
    assert_eq!(uid(), before);
}

/// Both prunes remove most of the filters.
fn prune(git: &Controller, terminal: &Terminal) {
    git.commit(&[(RESOURCES, "- partners.yaml", "")]);
    git.expect_health("syslog", "Progressing", "still uses the deleted set partners");
    git.commit(&[(RESOURCES, "- partner-access.yaml", "")]);
    git.wait_for_open(PARTNER_PORTS, [0; 3]);
    git.expect_health("collectors", "Healthy", "3 of 3");

    let ports = [5001, 5002, 5003];
    add_filters(git, "edge", &ports);
    git.expect_health("port-5001", "Healthy", "3 of 3");
    // The guard takes deletions within 2 s for one prune.
    std::thread::sleep(std::time::Duration::from_secs(2));
    git.commit(&[(RESOURCES, "- extra.yaml", "")]);
    git.expect_health("collectors", "Degraded", "nodes still enforce deleted objects (3 in all");
    assert_eq!((git.open(ports), git.open(PARTNER_PORTS)), ([0; 3], [0; 3]));
    terminal.run("kubectl sluice confirm-deletion").unwrap();
    git.wait_for_open(ports, [3; 3]);
    git.expect_health("collectors", "Healthy", "3 of 3");
}

fn delete(git: &Controller) {
    add_filters(git, "edge", &[5001, 5002, 5003]);
    git.expect_health("port-5001", "Healthy", "3 of 3");
    git.run("gitops sync /dev/null applied.yaml");
    git.wait_for_open([1902, 514, 5001], [3; 3]);

    git.sync();
    git.expect_health("edge", "Healthy", "3 of 3");
    assert_eq!(git.open([1902, 514, 5001]), [0; 3]);
    git.run(&format!("{RENDER} --show-only templates/uninstall.yaml >hook.yaml"));
    for _ in 0..2 {
        git.run("gitops sync hook.yaml /dev/null; kubectl wait -n sluice-system job/sluice-uninstall --for condition=Complete --timeout 150s");
        git.run("kubectl delete -n sluice-system job/sluice-uninstall");
    }
    git.expect_health("edge", "Degraded", "every node was detached");
    assert_eq!(git.open([1902, 514, 5001]), [3; 3]);
}

mod slow {
    use super::*;

    #[test]
    fn every_commit_of_the_example_repository_takes_effect_or_shows() {
        let cluster = Cluster::with_nodes("slgit", &NODES, &[Release::this().unwrap()]).unwrap();
        let (mut git, terminal) = (Controller::new(&cluster), Terminal::open(&cluster));
        install(&git);
        let mut scenarios = Scenarios::from_env();
        scenarios.run("typo", || typo_and_fix(&git));
        scenarios.run("pause", || pause_and_revert(&git, &terminal));
        scenarios.run("node-down", || node_down(&mut git));
        scenarios.run("move", || move_to_another_application(&git));
        scenarios.run("prune", || prune(&git, &terminal));
        scenarios.run("delete", || delete(&git));
    }
}
