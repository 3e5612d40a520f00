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
use std::time::Duration;

use sluice_e2e::harness::cluster::{Cluster, Release};
use sluice_e2e::harness::scenarios::Scenarios;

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
            let directory = tempfile::tempdir().unwrap();
            let releases = [upgrades::previous_release().unwrap(), Release::this().unwrap()];
            let cluster = Cluster::with_nodes("slk", &NODES, &releases).unwrap();
            install::install(&cluster, directory.path());
            let _backends = install::serve_backends(&cluster);
            checks::apply_examples(&cluster);
            // Every scenario needs this release.
            let floods = disruptions::Floods::start(&cluster);
            upgrades::from_the_previous_chart(&cluster, &floods);

            let mut scenarios = Scenarios::from_env();
            scenarios.run("rollback", || upgrades::back_and_forth(&cluster, &floods));
            scenarios.run("verdicts-during-upgrade-and-rollback", || floods.stop());
            scenarios.run("unprivileged", || install::agents_run_unprivileged(&cluster));
            scenarios.run("edits-of-one-policy", || edits::of_one_policy(&cluster));
            let [viewer, stranger, debugger] = users::User::create(&cluster, directory.path());
            scenarios.run("frames", || checks::frames_are_filtered(&cluster, &viewer));
            scenarios.run("viewer", || {
                viewer.sees_only_what_it_may_list();
                viewer.can_run_why();
            });
            scenarios.run("edits-of-the-example", || edits::of_the_example(&cluster));
            scenarios.run("failsafe", || checks::the_failsafe_prevents_a_lockout(&cluster));

            let mut floods = disruptions::Floods::start(&cluster);
            scenarios.run("drops", || {
                viewer.sees_drops();
                stranger.is_refused_drops();
            });
            scenarios.run("deleted-agent", || disruptions::agent_pod_deleted(&cluster, "node-b"));
            scenarios.run("log-levels", || {
                debugger.changes_levels();
                viewer.may_change_no_level();
            });
            scenarios.run("failed-upgrade", || upgrades::rolled_back(&cluster, &floods));
            scenarios.run("drained-node", || {
                nodes::drained(&cluster, "node-b", &floods, || {
                    confirm_timeout::rolls_back_automatically(&cluster, "node-b")
                })
            });
            scenarios.run("partition", || nodes::partitioned(&cluster, &viewer, &mut floods));
            scenarios.run("killed-leader", || disruptions::leader_killed(&cluster, &viewer, &floods));
            scenarios.run("reboot", || disruptions::node_off_and_on(&cluster, "node-c", &mut floods));
            scenarios.run("replaced-node", || nodes::lost_and_replaced(&cluster, "node-c", &mut floods));
            scenarios.run("killed-api-server", || disruptions::api_server_killed(&cluster, &floods));

            let mut terminal = doc_commands::Terminal::open(&cluster);
            scenarios.run("rollouts", || rollout::by_command(&cluster, &terminal));
            scenarios.run("one-volume-lost", || recovery::of_one_replica(&cluster, &terminal, &floods));
            scenarios.run("two-volumes-lost", || recovery::of_most_replicas(&cluster, &terminal, &floods));
            scenarios.run("all-volumes-lost", || recovery::of_all_replicas(&cluster, &terminal, &floods));
            // CA rotation needs three Helm upgrades in a row, so only `make soak` runs it.
            if std::env::var_os("SLUICE_AUTHORITY").is_some() {
                scenarios.run("ca-rotation", || restore::rotate_ca(&cluster, &terminal, &floods));
            }
            scenarios.run("all-objects-lost", || restore::all_objects(&cluster, &mut terminal, &floods));
            scenarios.run("deleted-namespace", || disruptions::namespace_deleted(&cluster));
            scenarios.run("verdicts-during-the-disruptions", || floods.stop());
            scenarios.run("deletion", || checks::deleted_policies_are_detached(&cluster));
            scenarios.run("uninstall", || install::uninstall_with_a_node_lost(&cluster));
        }
    }
}
