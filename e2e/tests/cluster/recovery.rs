//! Tests the recovery from lost operator volumes, as `docs/operations/restoring.md` describes it.

use std::time::Duration;

use sluice_e2e::harness::cluster::Cluster;
use sluice_testkit::process::eventually;

use super::NAMESPACE;
use super::disruptions::{Floods, ready_everywhere, ready_within};
use super::doc_commands::{RESTORING, Terminal, commands};
use super::install::volume;
use super::ready_checker::{an_edit_reaches_every_node, assert_edit_is_pending, close_another_port};

const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
pub const DISK: &str = "/var/lib/sluice-operator";

/// Returns the node that runs a replica.
pub fn node_of(cluster: &Cluster, replica: usize) -> String {
    let pod = format!("sluice-operator-{replica}");
    cluster.kubectl(&["get", "pod", &pod, "-n", NAMESPACE, "-o", "jsonpath={.spec.nodeName}"]).unwrap()
}

/// Deletes a replica's data, kills its process, and returns the node's name.
fn lose_disk(cluster: &Cluster, replica: usize) -> String {
    let node = node_of(cluster, replica);
    let lose = format!("rm -r {DISK} && kill -KILL $(/usr/bin/pgrep -x sluice-operator)");
    cluster.on_node(&node, &["/bin/sh", "-c", &lose]).unwrap();
    node
}

/// Acts as a provisioner: replaces each released volume with an empty one.
fn provide(cluster: &Cluster, nodes: &[String]) {
    for node in nodes {
        let name = format!("sluice-operator-{node}");
        let released = || {
            let phase = cluster.kubectl(&["get", "pv", &name, "-o", "jsonpath={.status.phase}"])?;
            Ok((phase == "Released").then_some(()))
        };
        eventually(JOIN_TIMEOUT, released).unwrap_or_else(|_| panic!("the claim of {name} is still there"));
        cluster.kubectl(&["delete", "pv", &name]).unwrap();
        cluster.on_node(node, &["/usr/bin/mkdir", "-p", DISK]).unwrap();
        cluster.apply(&volume(node)).unwrap();
    }
}

/// Waits for one leader and two followers, and returns the output of `kubectl sluice replicas`.
fn wait_for_all_replicas(cluster: &Cluster, terminal: &Terminal<'_>) -> String {
    let mut last = String::new();
    let complete = || {
        last = terminal.run("kubectl sluice replicas").unwrap_or_else(|error| format!("{error:#}"));
        let states = |state: &str| last.matches(state).count();
        Ok(((states("decides"), states("follows")) == (1, 2)).then_some(()))
    };
    let found = eventually(JOIN_TIMEOUT, complete);
    // Logs do not show why a pod is unscheduled.
    let placing = || cluster.kubectl(&["get", "pv,pvc,events", "-n", NAMESPACE]).unwrap_or_default();
    found.unwrap_or_else(|_| panic!("{last}\n{}\n{}", placing(), cluster.log_tails()));
    last
}

fn id(replicas: &str, replica: usize) -> String {
    let name = format!("sluice-operator-{replica}.");
    let line = replicas.lines().find(|line| line.starts_with(&name)).unwrap();
    line.split_whitespace().nth(1).unwrap().to_owned()
}

pub fn of_one_replica(cluster: &Cluster, terminal: &Terminal<'_>, floods: &Floods) {
    let before = wait_for_all_replicas(cluster, terminal);
    let node = lose_disk(cluster, 1);
    terminal.follow(RESTORING, "### One volume of three");
    provide(cluster, &[node]);
    // Wait for a new id, because the other replicas may still list the old member.
    let joined = || Ok((id(&wait_for_all_replicas(cluster, terminal), 1) != id(&before, 1)).then_some(()));
    eventually(JOIN_TIMEOUT, joined).unwrap_or_else(|_| panic!("{before}"));
    an_edit_reaches_every_node(cluster);
    floods.flow();
}

pub fn of_most_replicas(cluster: &Cluster, terminal: &Terminal<'_>, floods: &Floods) {
    let nodes = [0, 1].map(|replica| lose_disk(cluster, replica));
    let port = close_another_port(cluster);
    let [recover, rest @ ..] = &commands(RESTORING, "### Two volumes of three")[..] else { panic!() };
    // The error lists the names of the other replicas.
    let refused = format!("{:#}", terminal.run(recover).unwrap_err());
    let named =
        refused.split_once("the other replicas are ").and_then(|(_, rest)| rest.split_once(": list exactly"));
    let (names, _) = named.unwrap_or_else(|| panic!("{refused}"));
    assert_edit_is_pending(cluster, port);
    floods.flow();
    let recover = recover.replace("OTHER:9443,OTHER:9443", names);
    // The surviving replica needs some time to notice that there is no leader.
    let mut last = String::new();
    let recovered = || match terminal.run(&recover) {
        Ok(_) => Ok(Some(())),
        Err(error) => {
            last = format!("{error:#}");
            Ok(None)
        }
    };
    eventually(JOIN_TIMEOUT, recovered).unwrap_or_else(|_| panic!("{last}\n{}", cluster.log_tails()));
    rest.iter().for_each(|command| _ = terminal.run(command).unwrap());
    provide(cluster, &nodes);
    wait_for_all_replicas(cluster, terminal);
    ready_everywhere(cluster);
    an_edit_reaches_every_node(cluster);
    floods.flow();
}

pub fn of_all_replicas(cluster: &Cluster, terminal: &Terminal<'_>, floods: &Floods) {
    let nodes = [0, 1, 2].map(|replica| lose_disk(cluster, replica));
    close_another_port(cluster);
    terminal.follow(RESTORING, "### All volumes");
    provide(cluster, &nodes);
    wait_for_all_replicas(cluster, terminal);
    nodes_are_taken_over(cluster, floods);
}

/// The nodes would lose nothing, so they follow an operator with an empty store without any command.
pub fn nodes_are_taken_over(cluster: &Cluster, floods: &Floods) {
    floods.flow();
    // Agents need up to 30 s to reconnect, and an operator with an empty store waits 35 s for more nodes.
    ready_within(cluster, 2 * JOIN_TIMEOUT);
    an_edit_reaches_every_node(cluster);
    floods.flow();
}
