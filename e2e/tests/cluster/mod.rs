//! Tests Sluice end to end on a real Kubernetes cluster.
//!
//! Helm installs the chart, policies become Ready, and frames are filtered. No disruption of releases, agents, the operator,
//! nodes or the API server may let through a packet that must be dropped.
//!
//! Needs root.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod checks;
mod confirm_timeout;
mod default_drop;
mod disruptions;
mod doc_commands;
mod edits;
mod gitops;
mod guides;
mod install;
mod lan_client;
mod laptop;
mod no_volume;
mod nodes;
mod ready_checker;
mod recovery;
mod restore;
mod rollout;
mod service_failures;
mod services;
mod smoke;
mod upgrades;
mod users;

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use sluice_e2e::harness::cluster::{Cluster, Release};

/// The nodes of the largest cluster, in the order of their addresses. A smaller cluster has the first ones.
const NODE_NAMES: &[&str] = &["node-a", "node-b", "node-c", "node-d", "node-e", "node-f", "node-g", "node-h"];
const NODES: [&str; 3] = [NODE_NAMES[0], NODE_NAMES[1], NODE_NAMES[2]];
const NAMESPACE: &str = "sluice-system";
/// Twice the longest wait that was observed on two shared CPUs.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns the address of a node's eth0.
fn address(node: &str) -> Ipv4Addr {
    let (last, _) = (11..).zip(NODE_NAMES).find(|(_, name)| **name == node).expect("a known node");
    Ipv4Addr::new(172, 30, 0, last)
}

mod slow {
    use super::*;

    mod upgrade {
        use super::*;

        #[test]
        fn install_upgrade_disruptions_and_uninstall_on_three_nodes() {
            let begun = Instant::now();
            let step = |name: &str| println!("[{:>5.1} s] {name}", begun.elapsed().as_secs_f64());
            let directory = tempfile::tempdir().unwrap();
            let releases = [upgrades::previous_release().unwrap(), Release::this().unwrap()];
            let cluster = Cluster::with_nodes("slk", &NODES, &releases).unwrap();
            step("three nodes are up");
            install::install(&cluster, directory.path());
            step("helm install of the previous chart");
            let _backends = install::serve_backends(&cluster);
            checks::apply_examples(&cluster);
            step("both examples are Ready");
            let floods = disruptions::Floods::start(&cluster);
            upgrades::from_the_previous_chart(&cluster, &floods);
            floods.stop();
            step("helm upgrade to this chart, amid edits");
            install::agents_run_unprivileged(&cluster);
            edits::of_one_policy(&cluster);
            step("edits of one policy reach every node");
            let [viewer, stranger, debugger] = users::User::create(&cluster, directory.path());
            checks::frames_are_filtered(&cluster, &viewer);
            step("frames are dropped and passed, and counted exactly");
            viewer.sees_only_what_it_may_list();
            viewer.can_run_why();
            step("a user sees what it may list");
            edits::of_the_example(&cluster);
            step("edits of the example reach every node");
            checks::the_failsafe_prevents_a_lockout(&cluster);
            step("a filter that drops everything causes no lockout");

            let mut floods = disruptions::Floods::start(&cluster);
            viewer.sees_drops();
            stranger.is_refused_drops();
            step("users see only drops of policies that they may list");
            disruptions::agent_pod_deleted(&cluster, "node-b");
            step("agent pod deleted and back");
            debugger.changes_levels();
            viewer.may_change_no_level();
            step("changing log levels needs the exec permission");
            upgrades::rolled_back(&cluster, &floods);
            step("an upgrade that does not start, and helm rollback");
            nodes::drained(&cluster, "node-b", &floods, || {
                confirm_timeout::rolls_back_automatically(&cluster, "node-b")
            });
            step("node drained, cut off by a policy that it rolls back, and uncordoned");
            nodes::partitioned(&cluster, &viewer, &mut floods);
            step("the leader's node partitioned and back");
            disruptions::leader_killed(&cluster, &viewer, &floods);
            step("leader killed, and an edit");
            disruptions::node_off_and_on(&cluster, "node-c", &mut floods);
            step("node stopped, reported as unreachable, and started");
            nodes::lost_and_replaced(&cluster, "node-c", &mut floods);
            step("node lost, deleted, and replaced");
            disruptions::api_server_killed(&cluster, &floods);
            step("API server and all replicas killed, the replicas back without it, and the API server back");
            let mut terminal = doc_commands::Terminal::open(&cluster);
            rollout::by_command(&cluster, &terminal);
            step("rollouts promoted, paused and rolled back by command");
            recovery::of_one_replica(&cluster, &terminal, &floods);
            step("the volume of one replica lost, and another joined");
            recovery::of_most_replicas(&cluster, &terminal, &floods);
            step("the volumes of two replicas lost, and quorum recovered from the third");
            recovery::of_all_replicas(&cluster, &terminal, &floods);
            step("all volumes lost, and recovered");
            // CA rotation needs three Helm upgrades in a row, so only `make soak` runs it.
            if std::env::var_os("SLUICE_AUTHORITY").is_some() {
                restore::rotate_ca(&cluster, &terminal, &floods);
                step("CA rotated");
            }
            restore::all_objects(&cluster, &mut terminal, &floods);
            step("all objects of the cluster lost, and restored");
            disruptions::namespace_deleted(&cluster);
            step("namespace deleted with a balancer in it");
            floods.stop();
            checks::deleted_policies_are_detached(&cluster);
            step("deleted policies are detached");
            install::uninstall_with_a_node_lost(&cluster);
            step("helm uninstall names the lost node and leaves the CRDs and the volume");
        }
    }
}
