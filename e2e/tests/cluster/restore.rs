//! Tests the documented procedures for restoring a cluster that lost all its objects and for replacing the CA.

use sluice_e2e::harness::cluster::Cluster;
use sluice_testkit::process::eventually;

use super::disruptions::Floods;
use super::doc_commands::{RESTORING, SECURITY, Terminal, commands};
use super::install::volume;
use super::ready_checker::an_edit_reaches_every_node;
use super::recovery::{DISK, nodes_are_taken_over};
use super::{NAMESPACE, NODES, PATIENCE};

/// Listed in dependency order.
const CONTROL_PLANE: [&str; 5] =
    ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "dns"];

/// Adapts commands to this cluster, whose CA is in the Secret `own`.
fn with_own_ca(commands: Vec<String>) -> Vec<String> {
    let own = |command: String| {
        command
            .replace("secret sluice-ca", "secret own")
            .replace("secret generic sluice-ca", "secret generic own")
    };
    commands.into_iter().map(own).collect()
}

/// Backs up, wipes and restores the cluster's objects while the nodes keep enforcing.
pub fn all_objects(cluster: &Cluster, terminal: &mut Terminal<'_>, floods: &Floods) {
    terminal.follow(RESTORING, "## Back up");
    wipe_cluster(cluster);
    terminal.log_in();
    floods.flow();
    terminal.follow(RESTORING, "## Restore");
    let namespace = cluster.kubectl(&["get", "namespace", NAMESPACE, "--show-labels"]).unwrap();
    assert!(namespace.contains("enforce=privileged"), "agents need this Pod Security label: {namespace}");
    nodes_are_taken_over(cluster, floods);
}

/// Starts an empty etcd. The nodes register again, and get their labels and empty volumes.
fn wipe_cluster(cluster: &Cluster) {
    cluster.script("control-plane.sh", &[&["stop"], &CONTROL_PLANE[..]].concat()).unwrap();
    std::fs::remove_dir_all(cluster.state().join("etcd")).unwrap();
    cluster.script("control-plane.sh", &[&["start"], &CONTROL_PLANE[..]].concat()).unwrap();
    for node in NODES {
        // A restarted kubelet registers its node and stops the pods that the API server no longer has.
        let renew = format!("kill -KILL $(cat /run/kubelet.pid); rm -r {DISK}; mkdir {DISK}");
        cluster.on_node(node, &["/bin/sh", "-c", &renew]).unwrap();
    }
    for node in NODES {
        let registered = || Ok(cluster.kubectl(&["label", "node", node, "role=edge", "--overwrite"]).ok());
        eventually(PATIENCE, registered).unwrap_or_else(|_| panic!("{node} does not register"));
        cluster.apply(&volume(node)).unwrap();
    }
}

/// Prepares the files for each rotation step. The page gives the first as a command and only mentions the others.
const STEPS: [&str; 3] = [
    "cat old.crt new.crt > ca.crt; cp old.key ca.key",
    "cat new.crt old.crt > ca.crt; cp new.key ca.key",
    "cat new.crt > ca.crt; cp new.key ca.key",
];

/// Rotates the CA in a running cluster whose nodes trust the old one.
pub fn rotate_ca(cluster: &Cluster, terminal: &Terminal<'_>, floods: &Floods) {
    let commands = with_own_ca(commands(SECURITY, "### Rotate the CA"));
    let run = |command: &str| terminal.run(command).unwrap();
    let first = commands.iter().position(|command| command.starts_with(STEPS[0])).unwrap();
    commands[..first].iter().for_each(|command| _ = run(command));
    for (number, files) in (1..).zip(STEPS) {
        run(files);
        commands[first + 1..].iter().for_each(|command| _ = run(command));
        let authorities = run("cat ca.crt");
        NODES.iter().for_each(|node| agent_has(cluster, node, &authorities));
        if number == 2 {
            NODES.iter().for_each(|node| _ = run(&format!("kubectl sluice revoke {node}")));
        }
        an_edit_reaches_every_node(cluster);
        floods.flow();
    }
}

fn agent_has(cluster: &Cluster, node: &str, authorities: &str) {
    let file = "cat /var/lib/kubelet/pods/*/volumes/kubernetes.io~configmap/ca/ca.crt";
    let mounted = || Ok(cluster.on_node(node, &["/bin/sh", "-c", file])?.contains(authorities).then_some(()));
    eventually(PATIENCE, mounted).unwrap_or_else(|_| panic!("{node} still has the old ca.crt"));
}
