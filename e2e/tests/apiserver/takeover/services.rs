//! Tests Services in a cluster that is rebuilt from Git.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use sluice_testkit::netns::ip;

use super::block;
use super::world::World;
use crate::apiserver::server::ready;
use crate::apiserver::services::{apply, expect_generated, serve, set_endpoints};

const NODE_ADDRESSES: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 81, 1, 2), Ipv4Addr::new(10, 81, 2, 2)];
const EARLIER_ATTACKER: &str = "198.18.0.7";
const LATER_ATTACKER: &str = "198.18.0.9";

fn start(name: &str) -> World {
    let world = World::start(name);
    for (node, address) in world.nodes.iter().zip(NODE_ADDRESSES) {
        let patch =
            json!({"status": {"addresses": [{"type": "InternalIP", "address": address}]}}).to_string();
        world.server.kubectl(&[
            "patch",
            "node",
            &node.name,
            "--subresource=status",
            "--type=merge",
            "--patch",
            &patch,
        ]);
    }
    let spec = json!({"addresses": ["203.0.113.8/29"]});
    let pool = json!({"apiVersion": "sluice.dev/v1alpha1", "kind": "XdpAddressPool", "metadata": {"name": "public"}, "spec": spec});
    world.server.cluster.apply(&pool.to_string()).unwrap();
    world
}

/// Leaves only the pool, and starts an operator with a new store and a new CA.
fn rebuild(world: &mut World, services: &[&str]) {
    world.stop_pod(Signal::SIGTERM);
    world.lose_all_objects();
    world.server.kubectl(&[&["delete", "service"], services].concat());
    world.server.kubectl(&["delete", "xdploadbalancers,xdpaddresssets", "--all"]);
    // The agents must then read their policies from disk.
    world.nodes[0].stop_agent();
    world.start_pod();
    world.nodes[0].start_agent();
}

/// Waits until both nodes have read the Service's load balancer back from their kernels.
fn wait_until_programmed(world: &World, service: &str) {
    let label = format!("-l=sluice.dev/service={service}");
    world.wait(&format!("both nodes run {service}"), || {
        world.server.kubectl(&["get", "xlb", &label, "-o=jsonpath={.items[*].status.nodes.programmed}"])
            == "2"
    });
}

fn plan_of_first_node(world: &World) -> Value {
    let listed: Value = serde_json::from_str(&world.sluice("nodes -o json").unwrap()).unwrap();
    listed["nodes"][0]["plan"].clone()
}

/// Whether a datagram from this source reaches the first node.
fn arrives_from(world: &World, source: &str) -> bool {
    let receiver = world.nodes[0].netns.inside(|| Ok(UdpSocket::bind((NODE_ADDRESSES[0], 4998))?)).unwrap();
    receiver.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    UdpSocket::bind((source, 0)).unwrap().send_to(&[0], receiver.local_addr().unwrap()).unwrap();
    receiver.recv(&mut [0]).is_ok()
}

fn wait_until_nodes_are_ready(world: &World) {
    for node in &world.nodes {
        world.wait("the node is Ready", || {
            ready(&world.server.cluster.object("xdpnode", &node.name).unwrap_or_default())["status"] == "True"
        });
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_block_that_is_not_in_git_holds_up_neither_services_nor_new_blocks() {
        let mut world = start("sltk");
        for source in [EARLIER_ATTACKER, LATER_ATTACKER] {
            ip(&["addr", "add", &format!("{source}/32"), "dev", "lo"]).unwrap();
        }
        let local = json!({"externalTrafficPolicy": "Local"});
        apply(&world.server, "shop", local.clone());
        set_endpoints(&world.server, "shop", &["node-a"]);
        block(&world, &["198.18.0.7/32"]);
        world.wait("the block is enforced", || !arrives_from(&world, EARLIER_ATTACKER));
        wait_until_programmed(&world, "shop");

        rebuild(&mut world, &["shop"]);
        apply(&world.server, "shop", local);
        world.wait_for_loss("the block of 198.18.0.7/32;");
        wait_until_programmed(&world, "shop");
        assert!(!arrives_from(&world, EARLIER_ATTACKER) && arrives_from(&world, LATER_ATTACKER));

        let before = plan_of_first_node(&world);
        set_endpoints(&world.server, "shop", &["node-b"]);
        expect_generated(&world.server, "shop", ".status.backends[0].address", "10.81.2.2");
        world.wait("the node follows the pod", || plan_of_first_node(&world) != before);

        block(&world, &["198.18.0.9/32"]);
        world.wait("the new block is enforced", || !arrives_from(&world, LATER_ATTACKER));
        assert!(!arrives_from(&world, EARLIER_ATTACKER));

        let printed = world.sluice("recover --yes").unwrap();
        assert!(printed.contains("removes the block of 198.18.0.7/32 from 2 of 2 nodes"), "{printed}");
        world.wait("the block is given up", || arrives_from(&world, EARLIER_ATTACKER));
        assert!(!arrives_from(&world, LATER_ATTACKER));
        wait_until_nodes_are_ready(&world);
    }

    #[test]
    fn services_that_return_in_another_order_get_their_addresses_back() {
        let mut world = start("slts");
        let shop = serve(&world.server, "shop");
        let admin = serve(&world.server, "admin");
        for service in ["shop", "admin"] {
            set_endpoints(&world.server, service, &["node-a"]);
            wait_until_programmed(&world, service);
        }

        rebuild(&mut world, &["shop", "admin"]);
        world.wait_for_loss(&format!("the address {shop} of Service default/shop"));
        let newcomer = serve(&world.server, "newcomer");
        assert!(newcomer != shop && newcomer != admin, "{newcomer}");
        assert_eq!(serve(&world.server, "admin"), admin);
        wait_until_programmed(&world, "admin");
        assert_eq!(serve(&world.server, "shop"), shop);
        wait_until_nodes_are_ready(&world);
    }
}
