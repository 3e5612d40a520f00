//! Continuously checks the example's Ready condition against the nodes' actual verdicts while other tests change the cluster.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use kube::api::Api;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::Value;
use sluice_crds::XdpFilter;
use sluice_e2e::harness::cluster::Cluster;
use sluice_e2e::harness::netns::Netns;
use sluice_e2e::harness::process::eventually;
use tokio::time::timeout;

use super::disruptions::ready_everywhere;
use super::upgrades::is_ready;
use super::{NODES, PATIENCE, address};

/// The ports that edits add to those that the example drops begin here. Nobody takes one out while somebody watches.
const FIRST: u16 = 20_100;
const BETWEEN_LOOKS: Duration = Duration::from_millis(100);

/// Looks again and again; whenever Ready is said of a version, every node must drop what that version drops.
pub struct Witness {
    stop: Arc<AtomicBool>,
    /// Nodes with power and a cable. It is held for as long as a look takes.
    looks_at: Arc<Mutex<BTreeSet<&'static str>>>,
    thread: JoinHandle<usize>,
}

impl Witness {
    pub fn call(cluster: &Cluster) -> Witness {
        let stop = Arc::new(AtomicBool::new(false));
        let (kubeconfig, ended) = (Kubeconfig::read_from(&cluster.kubeconfig).unwrap(), stop.clone());
        let doors = NODES.map(|node| Door::of(cluster, node));
        let looks_at = Arc::new(Mutex::new(BTreeSet::from(NODES)));
        let nodes = looks_at.clone();
        let thread = std::thread::spawn(move || watch(kubeconfig, &doors, &nodes, &ended));
        Witness { stop, looks_at, thread }
    }

    pub fn look_away(&self, node: &str) {
        self.looks_at.lock().expect(UNTRUE).remove(node);
    }

    pub fn look_at(&self, node: &'static str) {
        self.looks_at.lock().expect(UNTRUE).insert(node);
    }

    /// How often Ready was said, and was true.
    pub fn dismiss(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect(UNTRUE)
    }
}

const UNTRUE: &str = "Ready was said of a version that a node did not enforce";

fn watch(
    kubeconfig: Kubeconfig,
    doors: &[Door],
    nodes: &Mutex<BTreeSet<&'static str>>,
    stop: &AtomicBool,
) -> usize {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let filters: Api<XdpFilter> = runtime.block_on(async {
        let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.unwrap();
        Api::all(Client::try_from(config).unwrap())
    });
    let mut confirmed = 0;
    while !stop.load(Ordering::Relaxed) {
        // The API server may be away, silent, or have forgotten the object.
        let said = runtime.block_on(async { timeout(PATIENCE, filters.get("edge")).await });
        let nodes = nodes.lock().expect("who looks at other nodes does nothing else");
        if let Ok(Ok(filter)) = said {
            let filter = serde_json::to_value(filter).unwrap();
            if let Some(port) = closed_ports(&filter).pop()
                && says_so_of_the_newest(&filter)
            {
                let watched = doors.iter().filter(|door| nodes.contains(door.node));
                let open: Vec<&str> =
                    watched.filter(|door| door.is_open(port)).map(|door| door.node).collect();
                assert!(open.is_empty(), "{open:?} take port {port}, and this is said: {filter}");
                confirmed += 1;
            }
        }
        drop(nodes);
        std::thread::sleep(BETWEEN_LOOKS);
    }
    confirmed
}

fn says_so_of_the_newest(filter: &Value) -> bool {
    is_ready(filter) && filter["status"]["observedGeneration"] == filter["metadata"]["generation"]
}

fn closed_ports(filter: &Value) -> Vec<u16> {
    let ports = filter.pointer("/spec/rules/3/match/destinationPorts").and_then(Value::as_array);
    let ports = ports.into_iter().flatten().filter_map(|port| port.as_str()?.parse().ok());
    ports.filter(|port| *port >= FIRST).collect()
}

/// Has the example drop one more port.
pub fn close_another_port(cluster: &Cluster) -> u16 {
    let closed = closed_ports(&cluster.object("xdpfilter", "edge").unwrap());
    let port = closed.last().map_or(FIRST, |last| last + 1);
    let patch =
        format!(r#"[{{"op":"add","path":"/spec/rules/3/match/destinationPorts/-","value":"{port}"}}]"#);
    cluster.kubectl(&["patch", "xdpfilter", "edge", "--type=json", "-p", &patch]).unwrap();
    port
}

/// An edit that nothing is in the way of.
pub fn an_edit_reaches_every_node(cluster: &Cluster) {
    let port = close_another_port(cluster);
    let generation = &cluster.object("xdpfilter", "edge").unwrap()["metadata"]["generation"];
    let told =
        |object: &Value| says_so_of_the_newest(object) && object["metadata"]["generation"] == *generation;
    cluster.wait_for("xdpfilter", "edge", PATIENCE, told).unwrap();
    ready_everywhere(cluster);
    assert_eq!(open_on(cluster, port), [""; 0], "port {port}");
}

/// The nodes that take a datagram to this port.
pub fn open_on(cluster: &Cluster, port: u16) -> Vec<&'static str> {
    NODES.into_iter().filter(|node| Door::of(cluster, node).is_open(port)).collect()
}

/// That nobody has agreed on the edit which closes this port.
pub fn nobody_knows_of(cluster: &Cluster, port: u16) {
    assert_eq!(open_on(cluster, port), NODES, "port {port}");
    assert!(!says_so_of_the_newest(&cluster.object("xdpfilter", "edge").unwrap()), "port {port}");
}

/// The way from outside to a node's own address.
struct Door {
    node: &'static str,
    inside: Netns,
    outside: Netns,
    address: Ipv4Addr,
}

impl Door {
    fn of(cluster: &Cluster, node: &'static str) -> Door {
        Door { node, inside: cluster.netns(node), outside: cluster.netns("cp"), address: address(node) }
    }

    /// Whether a datagram to this port comes in. Behind it goes one to a port that is open, which shows that it would be there.
    fn is_open(&self, port: u16) -> bool {
        // Another look may have it just now.
        let asked = eventually(PATIENCE, || Ok(socket(&self.inside, port).ok())).unwrap();
        let (open, from) = (socket(&self.inside, 0).unwrap(), socket(&self.outside, 0).unwrap());
        open.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        asked.set_nonblocking(true).unwrap();
        let second = open.local_addr().unwrap().port();
        let came = || {
            from.send_to(b"1", (self.address, port))?;
            from.send_to(b"2", (self.address, second))?;
            Ok(open.recv(&mut [0]).ok())
        };
        eventually(PATIENCE, came).unwrap_or_else(|error| panic!("{} takes nothing: {error:#}", self.node));
        asked.recv(&mut [0]).is_ok()
    }
}

fn socket(netns: &Netns, port: u16) -> std::io::Result<UdpSocket> {
    netns.spawn(move || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))).join().unwrap()
}
