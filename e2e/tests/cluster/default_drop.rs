//! Tests that the default-drop example keeps DNS, Services, NodePorts and scraping working, and drops everything else.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use serde_json::{Value, json};
use sluice_e2e::harness::cluster::Cluster;
use sluice_e2e::traffic::http;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::eventually;
use socket2::{Domain, Socket, Type};

use super::{NODES, PATIENCE, address};

const EXAMPLE: &str = include_str!("../../../docs/examples/xdpfilter-default-drop.yaml");
const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 80);
const CLUSTER_DNS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);
const NODE_PORT: u16 = 30_080;
const AGENT_METRICS: u16 = 9464;
/// A host on the nodes' LAN that is not part of the cluster.
const OUTSIDER: Ipv4Addr = Ipv4Addr::new(172, 30, 0, 99);
const TIMEOUT: Duration = Duration::from_millis(500);

const WORKLOAD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: server, labels: {app: server}}
spec: {nodeName: node-a, terminationGracePeriodSeconds: 0, containers: [{name: pause, image: 'localhost/pause:1'}]}
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec: {nodeName: node-b, terminationGracePeriodSeconds: 0, containers: [{name: pause, image: 'localhost/pause:1'}]}
---
apiVersion: v1
kind: Service
metadata: {name: server}
spec:
  type: NodePort
  clusterIP: 10.96.0.80
  selector: {app: server}
  ports:
  - {name: http, port: 8080, nodePort: 30080}
  - {name: dns, port: 53, protocol: UDP}
";

pub fn keeps_the_cluster_working(cluster: &Cluster) {
    let client = start_workload(cluster);
    let outside = cluster.netns("cp");
    outside.ip(&["addr", "add", &format!("{OUTSIDER}/24"), "dev", "br0"]).unwrap();
    let metrics = SocketAddr::from((address("node-a"), AGENT_METRICS));
    let node_port = SocketAddr::from((address("node-c"), NODE_PORT));
    let everything_works = || {
        for (what, works) in [
            ("a Service", &(|| fetches(&client, None, (SERVICE, 8080).into())) as &dyn Fn() -> bool),
            ("a DNS pod", &|| resolves(&client, SERVICE)),
            ("the cluster's DNS", &|| resolves(&client, CLUSTER_DNS)),
            ("scraping", &|| fetches(&client, None, metrics)),
            ("a NodePort", &|| fetches(&outside, Some(OUTSIDER), node_port)),
        ] {
            eventually(PATIENCE, || Ok(works().then_some(())))
                .unwrap_or_else(|_| panic!("{what} does not work"));
        }
    };
    everything_works();
    assert!(fetches(&outside, Some(OUTSIDER), metrics), "nothing is filtered yet");

    // The control: without the field the same rules cut the cluster's traffic, and the status says so.
    cluster.kubectl(&["label", "node", "--all", "firewall=default-drop"]).unwrap();
    let status = apply(cluster, &EXAMPLE.replace("allowCluster: true", "allowCluster: false"));
    assert!(status["warnings"].to_string().contains("ClusterTrafficDropped"), "{status}");
    assert!(!fetches(&client, None, (SERVICE, 8080).into()) && !resolves(&client, SERVICE));

    let status = apply(cluster, EXAMPLE);
    assert!(
        status["warnings"].to_string().contains("fleet.clusterNetworks"),
        "no Node has a pod range yet: {status}"
    );
    for node in NODES {
        let range = format!("10.244.{}.0/24", address(node).octets()[3]);
        let patch = json!({"spec": {"podCIDR": range, "podCIDRs": [range]}}).to_string();
        cluster.kubectl(&["patch", "node", node, "--patch", &patch]).unwrap();
    }
    everything_works();
    assert!(!fetches(&outside, Some(OUTSIDER), metrics), "a host outside the cluster is dropped");
    let is_quiet = |filter: &Value| filter["status"]["warnings"].as_array().is_none_or(Vec::is_empty);
    cluster.wait_for("xdpfilter", "default-drop", PATIENCE, is_quiet).unwrap();
    cluster.kubectl(&["delete", "xdpfilter", "default-drop"]).unwrap();
}

/// Applies the filter and returns its status once this generation is Ready on every node.
fn apply(cluster: &Cluster, yaml: &str) -> Value {
    cluster.apply(yaml).unwrap();
    let is_ready = |filter: &Value| {
        let status = &filter["status"];
        status["observedGeneration"] == filter["metadata"]["generation"]
            && status["nodes"]["summary"] == "3/3"
    };
    cluster.wait_for("xdpfilter", "default-drop", PATIENCE, is_ready).unwrap()["status"].clone()
}

/// Starts an HTTP server and a DNS responder in the server pod's network, and returns the client pod's network.
fn start_workload(cluster: &Cluster) -> Netns {
    cluster.apply(WORKLOAD).unwrap();
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=60s", "pod/server", "pod/client"]).unwrap();
    let server = pod_network(cluster, "server");
    server.spawn(|| http::serve(8080, "server"));
    server.spawn(|| {
        let (socket, mut query) = (UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 53)).unwrap(), [0; 512]);
        while let Ok((length, from)) = socket.recv_from(&mut query) {
            socket.send_to(&query[..length], from).unwrap();
        }
    });
    pod_network(cluster, "client")
}

/// Finds a process of the pod by the uid in its cgroup.
pub fn pod_network(cluster: &Cluster, name: &str) -> Netns {
    let pod = cluster.object("pod", name).unwrap();
    let uid = pod["metadata"]["uid"].as_str().unwrap();
    let mut processes = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
    let is_in_pod = |process: &std::path::PathBuf| {
        let read = |file| fs::read_to_string(process.join(file)).unwrap_or_default();
        read("cgroup").contains(uid) && read("comm").trim() == "pause"
    };
    Netns::existing(
        &processes.find(is_in_pod).expect("a process of the pod").join("ns/net").display().to_string(),
    )
}

/// Whether an HTTP request gets a response.
fn fetches(from: &Netns, source: Option<Ipv4Addr>, to: SocketAddr) -> bool {
    let fetch = move || -> std::io::Result<()> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((source.unwrap_or(Ipv4Addr::UNSPECIFIED), 0)).into())?;
        socket.connect_timeout(&to.into(), TIMEOUT)?;
        let mut stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(10 * TIMEOUT))?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        stream.read_exact(&mut [0; 4])
    };
    from.spawn(fetch).join().unwrap().is_ok()
}

/// Whether a DNS query for the Service gets a reply.
fn resolves(from: &Netns, server: Ipv4Addr) -> bool {
    const QUERY: &[u8] =
        b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x06server\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
    let ask = move || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.send_to(QUERY, (server, 53))?;
        socket.recv(&mut [0; 512])
    };
    from.spawn(ask).join().unwrap().is_ok()
}
