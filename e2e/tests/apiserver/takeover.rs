//! Tests with real agents and packets that an operator takes over after a restore, and that no node loses a filter by it.

mod addresses;
mod backup;
mod conditions;
mod history;
mod network;
mod node;
mod probe;
mod services;
mod world;

use nix::sys::signal::Signal;
use serde_json::json;

use crate::apiserver::server::ready;
use history::History;
use world::{STAGED, World};

fn from_environment(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |number| number.parse().unwrap())
}

fn block(world: &World, addresses: &[&str]) {
    let entries = Vec::from_iter(addresses.iter().map(|address| json!({"cidr": address})));
    let rule =
        json!({"name": "blocked", "action": "Drop", "match": {"sources": {"sets": ["sluice-blocked"]}}});
    let filter = json!({"interfaces": {"names": ["eth0"]}, "rules": [rule]});
    for (kind, spec) in [("XdpAddressSet", json!({"entries": entries})), ("XdpFilter", filter)] {
        let metadata = json!({"name": "sluice-blocked"});
        let object =
            json!({"apiVersion": "sluice.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec});
        world.server.cluster.apply(&object.to_string()).unwrap();
    }
}

mod slow {
    use super::*;

    /// `SLUICE_SEED` selects another history, and `SLUICE_ROUNDS` a longer one.
    #[test]
    fn no_history_of_edits_and_restores_opens_a_port() {
        let mut history = History::new(World::start("slth"), from_environment("SLUICE_SEED", 1));
        for _ in 0..from_environment("SLUICE_ROUNDS", 1) {
            history.run_round();
        }
        for node in &history.world.nodes {
            let seen = node.seen();
            println!("{} dropped all {} datagrams for its closed ports", node.name, seen.guarded_datagrams);
            assert!(seen.leaks.is_empty() && seen.guarded_datagrams > 1_000);
        }
    }

    #[test]
    fn nodes_keep_a_staged_filter_and_their_blocks_when_the_cluster_is_rebuilt_with_a_new_ca() {
        let mut world = World::start("sltr");
        block(&world, &["192.0.2.7/32", "192.0.2.9/32"]);
        world.apply(STAGED, false);
        world.converge();

        world.stop_pod(Signal::SIGTERM);
        world.lose_all_objects();
        world.kubectl("delete xdpaddresssets --all");
        world.start_pod();
        // This agent cannot verify its stored plan any more.
        world.nodes[0].stop_agent();
        world.nodes[0].start_agent();
        world.wait_for_loss("XdpFilter/sluice-blocked");

        world.hold = "1h";
        world.apply(STAGED, false);
        block(&world, &["192.0.2.7/32"]);
        world.wait_for_loss("has lost: the block of 192.0.2.9/32;");
        block(&world, &["192.0.2.0/24"]);
        world.apply(1, false);
        world.converge();
    }

    #[test]
    fn a_current_backup_of_the_namespace_removes_no_filter_before_the_policies_return() {
        let mut world = World::start("sltn");
        world.apply(1, false);
        world.converge();

        world.stop_pod(Signal::SIGTERM);
        let backup = world.back_up();
        world.lose_all_objects();
        world.restore_secrets(&backup);
        world.start_pod();
        world.wait_for_loss("XdpFilter/filter-1");
        world.apply(1, true);
        world.converge();
    }

    #[test]
    fn an_operator_that_runs_through_a_restore_of_etcd_removes_no_filter() {
        let mut world = World::start("slte");
        world.apply(1, false);
        world.converge();
        let backup = world.back_up();
        world.apply(2, false);
        world.converge();

        world.restore_live_datastore(&backup);
        world.wait_for_loss("XdpFilter/filter-2");
        world.apply(2, false);
        world.converge();
    }

    #[test]
    fn a_node_that_reboots_under_a_new_ca_is_not_ready_until_its_filter_is_back() {
        let mut world = World::start("sltb");
        world.apply(1, false);
        world.converge();

        world.stop_pod(Signal::SIGTERM);
        world.lose_all_objects();
        world.nodes[0].power_off();
        world.wait("the port is open", || world.nodes[0].seen().closed.is_empty());
        world.start_pod();
        world.nodes[0].start_agent();
        let condition = |world: &World| {
            let node = world.server.cluster.object("xdpnode", "node-a").unwrap_or_default();
            ready(&node).clone()
        };
        world.wait("the node names its filter", || {
            let ready = condition(&world);
            ready["reason"] == "PlanLost" && ready["message"].to_string().contains("XdpFilter/filter-1")
        });

        world.apply(1, false);
        world.converge();
        world.wait("the node is Ready", || condition(&world)["status"] == "True");
    }

    #[test]
    fn a_node_that_was_offline_during_the_takeover_is_judged_when_it_returns() {
        let mut world = World::start("slto");
        world.apply(1, false);
        world.converge();
        world.nodes[1].stop_agent();
        world.nodes[0].seen().guarded.clear();
        world.kubectl("delete xdpfilter filter-1");
        world.wait("the first node has no filter", || world.nodes[0].seen().closed.is_empty());

        world.stop_pod(Signal::SIGTERM);
        world.lose_all_objects();
        world.start_pod();
        world.apply(2, false);
        world.wait("the first node is taken over", || !world.nodes[0].seen().closed.is_empty());
        world.nodes[1].start_agent();
        world.wait("the second node keeps its filter", || {
            world
                .sluice("status")
                .is_ok_and(|status| status.contains("removes XdpFilter/filter-1 from 1 of 2"))
        });
        world.apply(1, false);
        world.converge();
    }
}
