//! Checks that policies take effect on the cluster and are reported correctly.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use sluice_e2e::harness::cluster::Cluster;
use sluice_e2e::packets::simple;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::mac;
use sluice_testkit::process::eventually;

use super::users::User;
use super::{NODES, PATIENCE, address};

pub fn apply_examples(cluster: &Cluster) {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples");
    for file in ["xdpfilter.yaml", "xdploadbalancer.yaml"] {
        cluster.kubectl(&["apply", "-f", &examples.join(file).display().to_string()]).unwrap();
    }
    let wait = ["wait", "--for=condition=Ready", "--timeout=20s", "xdpfilter/edge", "xdploadbalancer/web"];
    cluster.kubectl(&wait).unwrap();
    let filter = cluster.object("xdpfilter", "edge").unwrap();
    assert_eq!(filter["status"]["nodes"]["summary"], "3/3", "{filter}");
    let balancer = cluster.object("xdploadbalancer", "web").unwrap();
    assert_eq!(balancer["status"]["healthy"], "3/3", "{balancer}");
    // Status writes must not cause a diff.
    cluster.kubectl(&["diff", "-f", &examples.join("xdpfilter.yaml").display().to_string()]).unwrap();
    assert!(cluster.kubectl(&["get", "xf", "-o", "wide"]).unwrap().contains("Programmed"));
    for node in NODES {
        // The nodes also host the balancer's backends, which must not answer ARP for the VIP.
        let arp = ["/bin/cat", "/proc/sys/net/ipv4/conf/eth0/arp_ignore"];
        let ignores = cluster.on_node(node, &arp).unwrap();
        // The agent sets 1 instead of 3 once kube-proxy routes the loopback.
        assert!(["1", "3"].contains(&ignores.trim()), "{node}: {ignores}");
        let found = cluster.object("xdpnode", node).unwrap();
        assert_eq!(found["status"]["nics"][0]["xdpMode"], "Native", "{found}");
    }
}

/// Sends frames to every node's eth0, which also carries the traffic of the kubelet, the agent and the operator.
pub fn frames_are_filtered(cluster: &Cluster, viewer: &User) {
    const FRAMES: u64 = 1000;
    let before = viewer.counters().unwrap();
    for node in NODES {
        let to = mac(&cluster.netns(node), "eth0").unwrap();
        let address = address(node).octets();
        send(cluster, node, FRAMES, simple::udp(FROM, to, [198, 51, 100, 7], address, 4000, 7));
        send(cluster, node, FRAMES, simple::udp(FROM, to, [192, 0, 2, 200], address, 4000, 5001));
        send(cluster, node, FRAMES, simple::syn(FROM, to, [192, 0, 2, 200], address, 4000, 25));
        send(cluster, node, FRAMES, simple::later_fragment(FROM, to, [192, 0, 2, 200], address));
        send(cluster, node, FRAMES, simple::udp(FROM, to, [192, 0, 2, 200], address, 4000, 7));
    }
    let rules = ["bad-nets", "syn-elsewhere", "udp-flood", "udp-fragments"];
    for node in NODES {
        // The counters include earlier drops.
        let mut expected = drops(&before, node);
        rules.into_iter().for_each(|rule| *expected.entry(rule.to_owned()).or_default() += FRAMES);
        let counted =
            eventually(PATIENCE, || Ok((drops(&viewer.counters()?, node) == expected).then_some(())));
        counted.unwrap_or_else(|_| panic!("{node}: {:?}", viewer.counters()));
    }
}

/// With this filter, kubelets, agents and the operator depend on the failsafe alone.
const CLOSED: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: closed}
spec:
  interfaces: {names: [eth0]}
  priority: -1
  defaultAction: Drop
";

pub fn the_failsafe_prevents_a_lockout(cluster: &Cluster) {
    cluster.apply(CLOSED).unwrap();
    // The status shows that the agents reach the operator, and that the operator reaches the API server.
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=20s", "xdpfilter/closed"]).unwrap();
    let renewed = |node| {
        let lease =
            cluster.kubectl(&["get", "lease", node, "-n=kube-node-lease", "-o=jsonpath={.spec.renewTime}"]);
        lease.unwrap()
    };
    for (node, before) in NODES.map(|node| (node, renewed(node))) {
        eventually(PATIENCE, || Ok((renewed(node) != before).then_some(())))
            .unwrap_or_else(|_| panic!("the kubelet of {node} does not reach the API server"));
    }
    // The API server reaches every kubelet.
    assert!(cluster.log_tails().contains("plan applied"), "{}", cluster.log_tails());
    cluster.kubectl(&["delete", "xdpfilter/closed"]).unwrap();
    for node in NODES {
        let open = eventually(PATIENCE, || Ok(connects(cluster, node).then_some(())));
        open.unwrap_or_else(|_| panic!("{node} is still unreachable\n{}", cluster.log_tails()));
    }
}

/// Returns whether the node's web server is reachable from outside. Its port is not a failsafe port.
fn connects(cluster: &Cluster, node: &str) -> bool {
    let address = SocketAddr::from((address(node), 80));
    let connect = move || TcpStream::connect_timeout(&address, Duration::from_millis(300)).is_ok();
    cluster.netns("cp").spawn(connect).join().unwrap()
}

const FROM: [u8; 6] = [2, 0, 0, 0, 0, 9];

fn send(cluster: &Cluster, node: &str, count: u64, frame: Vec<u8>) {
    let control_plane = cluster.netns("cp");
    let sender = Sender::start(&control_plane, &format!("v-{node}"), 50_000, count, move |_, buffer| {
        buffer[..frame.len()].copy_from_slice(&frame);
        frame.len()
    });
    assert_eq!(sender.finish().unwrap(), count);
}

fn drops(counters: &Value, node: &str) -> BTreeMap<String, u64> {
    let nodes = counters["nodes"].as_array().into_iter().flatten();
    let found = nodes.filter(|found| found["node"] == node).flat_map(|found| found["counters"].as_array());
    // The output also lists rules that matched no packet.
    let drops = found.flatten().filter(|counter| counter["verdict"] == "drop" && counter["packets"] != 0);
    drops
        .map(|counter| (counter["rule"].as_str().unwrap().to_owned(), counter["packets"].as_u64().unwrap()))
        .collect()
}

pub fn deleted_policies_are_detached(cluster: &Cluster) {
    cluster.kubectl(&["delete", "xdpfilter/edge", "xdploadbalancer/web"]).unwrap();
    for node in NODES {
        let detached = eventually(PATIENCE, || {
            Ok((!cluster.netns(node).ip(&["-d", "link"])?.contains("sluice_xdp")).then_some(()))
        });
        detached.unwrap_or_else(|_| panic!("{node} still has a program"));
    }
}
