//! Runs the allow-list of the guide on nodes that masquerade their pods.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use serde_json::json;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::eventually;

use super::super::Lan;
use crate::cluster::default_drop::pod_network;
use crate::cluster::lan_client::CLIENT;
use crate::cluster::{NODES, PATIENCE, address};

const GUIDE: &str = include_str!("../../../../../docs/guides/writing-filters.md");
const CONNECTIONS: usize = 60;
const TIMEOUT: Duration = Duration::from_millis(2500);

fn connect(from: &Netns, to: SocketAddr) -> Option<TcpStream> {
    from.spawn(move || TcpStream::connect_timeout(&to, TIMEOUT).ok()).join().unwrap()
}

impl Lan {
    /// Starts a pod on the first node, and returns its network.
    fn idle_pod(&self) -> Netns {
        let spec =
            json!({"nodeName": NODES[0], "containers": [{"name": "pause", "image": "localhost/pause:1"}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "idle"}, "spec": spec})
            .to_string();
        eventually(PATIENCE, || Ok(self.cluster.apply(&pod).ok())).unwrap();
        self.cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=60s", "pod/idle"]).unwrap();
        pod_network(&self.cluster, "idle")
    }
}

mod slow {
    use super::*;

    #[test]
    fn the_guides_allow_list_keeps_masqueraded_pods_working() {
        let lan = Lan::start_with("slca", true, &["--cni", "overlay"]);
        let (pod, node) = (lan.idle_pod(), lan.cluster.netns(NODES[0]));
        let [web, closed] = [443, 8443].map(|port| SocketAddr::from((address(NODES[0]), port)));
        let _listeners =
            node.spawn(move || [web, closed].map(|at| TcpListener::bind(at).unwrap())).join().unwrap();
        let outside = SocketAddr::from((CLIENT, 443));
        let bind = move || (TcpListener::bind(outside).unwrap(), UdpSocket::bind(outside).unwrap());
        let (listener, socket) = lan.client.0.spawn(bind).join().unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let open = |from: &Netns| (connect(from, outside).expect("a connection"), listener.accept().unwrap());
        let (mut idle, (mut idle_server, seen_as)) = open(&pod);
        assert_eq!(seen_as.ip(), address(NODES[0]), "the pod is masqueraded");
        assert!(connect(&lan.client.0, closed).is_some(), "nothing is filtered yet");

        let (_, rest) = GUIDE.split_once("```yaml allow.yaml\n").unwrap();
        lan.cluster.apply(rest.split_once("```").unwrap().0).unwrap();
        lan.kubectl("wait xdpfilter/allow --for=condition=Ready --timeout=60s");

        idle_server.write_all(b"news").unwrap();
        idle.set_read_timeout(Some(PATIENCE)).unwrap();
        idle.read_exact(&mut [0; 4]).expect("a connection that is older than the filter");
        for from in [&pod, &node] {
            for _ in 0..CONNECTIONS {
                open(from);
                let client =
                    from.spawn(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap()).join().unwrap();
                client.set_read_timeout(Some(TIMEOUT)).unwrap();
                client.send_to(b"request", outside).unwrap();
                socket.send_to(b"reply", socket.recv_from(&mut [0; 16]).unwrap().1).unwrap();
                client.recv(&mut [0; 16]).expect("a reply to an unconnected socket");
            }
        }
        assert_eq!([web, closed].map(|to| connect(&lan.client.0, to).is_some()), [true, false]);
        assert!(!lan.kubectl("get xdpfilter/allow -o=yaml").contains("NoFlowEvidence"));
    }
}
