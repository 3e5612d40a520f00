//! Tests blocks on a node with several outward interfaces.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use sluice_testkit::netns::{End, Netns, connect};
use sluice_testkit::process::assert_eventually;

use super::{PATIENCE, Scene};
use crate::cli::fleet::{Cli, unique_netns};

/// A host on a network of its own, which reaches the node through another interface.
struct Neighbour {
    netns: Netns,
    address: String,
    listener: TcpListener,
}

impl Neighbour {
    fn at(scene: &Scene, number: u8) -> Neighbour {
        let (interface, node) = (format!("eth{number}"), &scene.fleet.edges[0].netns);
        let (netns, address) = (unique_netns(&format!("slbn{number}")), format!("10.9.{number}.7"));
        let [here, there] = [format!("10.9.{number}.2/24"), format!("{address}/24")];
        let far = End { netns: &netns, interface: "eth0", addresses: &[&there] };
        connect(End { netns: node, interface: &interface, addresses: &[&here] }, far).unwrap();
        Cli(&scene.fleet).until("nodes -o json", |found| {
            let node = &found["nodes"][0];
            let mut nics = node["nics"].as_array().unwrap().iter();
            nics.any(|nic| nic["name"] == *interface && nic["up"] == true)
        });
        let server = SocketAddr::from(([10, 9, number, 2], 80));
        let listener = node.spawn(move || TcpListener::bind(server).unwrap()).join().unwrap();
        Neighbour { netns, address, listener }
    }

    fn connects(&self) -> bool {
        let server = self.listener.local_addr().unwrap();
        self.netns
            .spawn(move || TcpStream::connect_timeout(&server, Duration::from_millis(500)).is_ok())
            .join()
            .unwrap()
    }
}

/// Replaces the block filter with one that has this selector.
fn write_filter(scene: &Scene, interfaces: &str) {
    let filter = format!(
        "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {{name: sluice-blocked}}
spec:
  interfaces: {interfaces}
  priority: 32767
  rules: [{{name: blocked, action: Drop, match: {{sources: {{sets: [sluice-blocked]}}}}}}]"
    );
    scene.fleet.write_policy("sluice-blocked-filter.yaml", &filter).unwrap();
}

#[test]
fn a_block_covers_every_outward_interface_unless_the_user_names_some() {
    let scene = Scene::start("slbx");
    let early = Neighbour::at(&scene, 1);
    assert!(early.connects());
    let said = scene.run(&format!("block {}", early.address));
    assert!(said.code == 0 && !said.err.contains("does not cover"), "{said:?}");
    assert!(!early.connects());

    let late = Neighbour::at(&scene, 2);
    assert!(late.connects());
    scene.run(&format!("block {}", late.address)).succeeds();
    assert!(!late.connects());

    let why = format!("why {} -o json", late.address);
    write_filter(&scene, "{names: [eth0, eth1]}");
    assert_eventually("the named interfaces", PATIENCE, || late.connects());
    assert_eventually("the gap's name", PATIENCE, || {
        scene.run(&why).json()["uncoveredInterfaces"] == serde_json::json!(["eth2"])
    });

    // Stored block filters have such a selector.
    write_filter(&scene, "{defaultRoute: true, patterns: [eth1]}");
    assert_eventually("the block on eth2", PATIENCE, || !late.connects());
}
