//! Tests `banFor` with real connections.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::{CLIENT, Cli, NODE, PATIENCE, Scene, WEB};

const FILTER: &str = "{apiVersion: sluice.dev/v1alpha1, kind: XdpFilter, metadata: {name: edge}, spec: {interfaces: {names: [eth0]},
    rules: [{name: web, action: RateLimit, rateLimit: {packetsPerSecond: 5, burst: 20, per: Source, banFor: 10m},
    match: {protocols: [TCP], destinationPorts: [80]}}]}}";

impl Scene {
    /// Exceeds the rate, and waits until a mere limit would pass a connection again.
    fn offend(&self) {
        assert!((0..100).any(|_| !self.connects(WEB)));
        std::thread::sleep(Duration::from_secs(2));
    }
}

#[test]
fn a_node_bans_without_the_operator_and_the_cli_lifts_the_ban() {
    let mut scene = Scene::start("slrb");
    let mut client = scene.fleet.hub.spawn(|| TcpStream::connect((NODE, WEB)).unwrap()).join().unwrap();
    let (mut server, _) = scene.listeners[1].accept().unwrap();
    server.set_read_timeout(Some(PATIENCE)).unwrap();
    scene.fleet.write_policy("edge.yaml", FILTER).unwrap();
    scene.fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();

    drop(scene.fleet.operator.take());
    scene.offend();
    assert!(!scene.connects(WEB));
    client.write_all(b"x").unwrap();
    server.read_exact(&mut [0]).expect("a connection from before the filter survives the ban");

    drop(scene.fleet.edges[0].agent.take());
    scene.fleet.start().unwrap();
    Cli(&scene.fleet)
        .until("blocked -o json", |found| found["rateBans"][0]["address"] == format!("{CLIENT}/32"));
    assert!(!scene.connects(WEB));
    let reason = "exceeded the rate of XdpFilter/edge, rule web, on edge-1";
    assert!(scene.run("blocked -o wide").succeeds().contains(reason));
    let why = scene.run(&format!("why {CLIENT}")).succeeds();
    assert!(why.contains("is banned\n") && why.contains(reason), "{why}");
    assert_eq!(
        scene.run(&format!("unblock {CLIENT}")).succeeds(),
        format!("{CLIENT}/32 is no longer banned; it had {reason}\n")
    );
    assert!(scene.connects(WEB));

    scene.offend();
    assert!(!scene.connects(WEB));
    scene.fleet.write_policy("fleet.yaml", &format!("adminNetworks: [{CLIENT}/32]")).unwrap();
    scene.wait_until(WEB, true);
    scene.offend();
    scene.wait_until(WEB, true);
    assert_eq!(scene.run("blocked").succeeds(), "No blocked addresses.\n");
}
