//! Tests blocks on a node with several outward interfaces.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use sluice_testkit::netns::{End, Netns, connect};

use super::Scene;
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

#[test]
fn a_block_covers_each_outward_interface_or_names_it() {
    let scene = Scene::start("slbx");
    let early = Neighbour::at(&scene, 1);
    assert!(early.connects());
    let said = scene.run(&format!("block {}", early.address));
    assert!(said.code == 0 && !said.err.contains("does not cover"), "{said:?}");
    assert!(!early.connects());

    let late = Neighbour::at(&scene, 2);
    let said = scene.run(&format!("block {}", late.address));
    assert!(said.err.contains("does not cover the outward interfaces eth2:"), "{said:?}");
    assert!(late.connects());
    let why = scene.run(&format!("why {} -o json", late.address)).json();
    assert_eq!(why["uncoveredInterfaces"], serde_json::json!(["eth2"]));
}
