//! Tests the results of installing and uninstalling the Helm chart.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use sluice_e2e::harness::cluster::{Cluster, output};
use sluice_e2e::traffic::http;
use sluice_testkit::netns::Netns;
use sluice_testkit::process::eventually;

use super::upgrades::previous_chart;
use super::{NAMESPACE, NODES, PATIENCE};

/// Returns a local PersistentVolume for a node, because this cluster has no provisioner.
pub fn volume(node: &str) -> String {
    format!(
        "
apiVersion: v1
kind: PersistentVolume
metadata: {{name: sluice-operator-{node}}}
spec:
  capacity: {{storage: 1Gi}}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  local: {{path: /var/lib/sluice-operator}}
  nodeAffinity:
    required:
      nodeSelectorTerms:
      - matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{node}]}}]
"
    )
}

/// The second pool is inside the nodes' LAN.
pub const POOLS: &str = concat!(
    r#"fleet.addressPools=[{"name":"public","prefixes":["203.0.113.0/24"],"namespaces":["default","shop"]},"#,
    r#"{"name":"lan","prefixes":["172.30.0.240/28"],"namespaces":["lan"]}]"#
);

/// Seconds that a node may take to detach.
const DETACH_TIMEOUT: &str = "uninstall.timeoutSeconds=10";

/// Three replicas and three agents restart one at a time, which takes 40 s on two idle CPUs.
pub const PATIENT_HELM: &str = "180s";

/// Returns the Helm arguments for every install and upgrade in this cluster.
pub fn values() -> Vec<&'static str> {
    let values = [
        ["--set", "image.pullPolicy=Never"],
        ["--set", "operator.persistence.storageClass=-"],
        ["--set", "operator.replicas=3"],
        ["--set", "ca.existingSecret=own"],
        ["--set", DETACH_TIMEOUT],
        ["--set-json", POOLS],
    ];
    [values.as_flattened(), &["--namespace", NAMESPACE, "--wait", "--timeout", PATIENT_HELM]].concat()
}

/// Gives every node a volume for an operator replica, and the label that the examples select.
pub fn prepare_nodes(cluster: &Cluster, nodes: &[&str]) {
    for &node in nodes {
        cluster.on_node(node, &["/usr/bin/mkdir", "-p", "/var/lib/sluice-operator"]).unwrap();
        cluster.apply(&volume(node)).unwrap();
        cluster.kubectl(&["label", "node", node, "role=edge"]).unwrap();
    }
}

/// Installs the previous chart with an existing CA.
pub fn install(cluster: &Cluster, directory: &Path) {
    prepare_nodes(cluster, &NODES);
    let (chart, values) = (previous_chart(), values());
    let install = [&["install", "sluice", &chart][..], &values].concat();
    cluster.kubectl(&["create", "namespace", NAMESPACE]).unwrap();
    create_ca(cluster, directory);
    cluster.helm(&install).unwrap();
    cluster.helm(&[&["upgrade", "sluice", &chart][..], &values].concat()).unwrap();
    let secrets = cluster.kubectl(&["get", "secret", "-n", NAMESPACE, "-o", "name", CHART_SELECTOR]).unwrap();
    assert_eq!(secrets, "", "the chart uses the existing CA");
}

const CHART_SELECTOR: &str = "--selector=app.kubernetes.io/name=sluice";

fn create_ca(cluster: &Cluster, directory: &Path) {
    let [key, certificate] = ["ca.key", "ca.crt"].map(|name| directory.join(name).display().to_string());
    let request = ["req", "-x509", "-newkey", "ed25519", "-nodes", "-days", "3650", "-subj", "/CN=sluice-ca"];
    let files = ["-keyout", &key, "-out", &certificate];
    output(Command::new("openssl").args(request).args(files)).unwrap();
    let [key, certificate] = [key, certificate].map(|file| format!("--from-file={file}"));
    let secret = ["create", "secret", "generic", "own", "-n", NAMESPACE, &key, &certificate];
    cluster.kubectl(&secret).unwrap();
}

pub fn chart() -> String {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts/sluice").display().to_string()
}

/// Checks the running process in `/proc` instead of the pod's spec.
pub fn agents_run_unprivileged(cluster: &Cluster) {
    // BPF 39, PERFMON 38, NET_RAW 13, NET_ADMIN 12.
    let wanted = format!("{:016x}", 1u64 << 39 | 1 << 38 | 1 << 13 | 1 << 12);
    for node in NODES {
        let status = cluster
            .on_node(node, &["/bin/sh", "-c", "cat /proc/$(/usr/bin/pgrep -x sluice-agent)/status"])
            .unwrap();
        let field = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name)).unwrap();
            line.split_whitespace().nth(1).unwrap().to_owned()
        };
        assert_eq!(field("CapEff:"), wanted, "{node}");
        assert_eq!(field("CapBnd:"), wanted, "{node}");
        assert_eq!(field("NoNewPrivs:"), "1", "{node}");
        assert_eq!(field("Seccomp:"), "2", "{node}: a seccomp filter is active");
    }
    let can = |verb: &str, what: &str| {
        let account = format!("--as=system:serviceaccount:{NAMESPACE}:sluice-agent");
        // Exit code 1 means no.
        cluster.kubectl(&["auth", "can-i", verb, what, &account]).is_ok()
    };
    for what in ["xdpfilters.sluice.dev", "xdpnodes.sluice.dev", "nodes", "configmaps", "secrets", "pods"] {
        assert!(!can("get", what) && !can("list", what), "an agent may read {what}");
    }
}

/// Starts a web server on each node, as a backend of the example.
pub fn serve_backends(cluster: &Cluster) -> Vec<Netns> {
    let namespaces: Vec<Netns> = NODES.iter().map(|node| cluster.netns(node)).collect();
    for (number, netns) in (1..).zip(&namespaces) {
        netns.ip(&["addr", "add", &format!("192.0.2.1{number}/32"), "dev", "eth0"]).unwrap();
        for other in (1..=3).filter(|other| *other != number) {
            let (to, via) = (format!("192.0.2.1{other}/32"), format!("172.30.0.1{other}"));
            netns.ip(&["route", "add", &to, "via", &via]).unwrap();
        }
        let name = NODES[number - 1];
        // Otherwise the veth discards tunnel frames, and the load balancer reports that.
        output(cluster.netns("cp").command("ethtool").args(["-K", &format!("v-{name}"), "gro", "on"]))
            .unwrap();
        netns.spawn(move || http::serve(80, name));
    }
    namespaces
}

/// The filter that is active during the uninstall.
const LEFT: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: left}
spec: {interfaces: {names: [dp0]}, rules: [{name: ping, action: Drop, match: {icmp: [{type: 8}]}}]}
";

/// The node that is unreachable during the uninstall.
const LOST: &str = "node-c";
const LOST_PORT: &str = "v-node-c";
/// Covers the detach timeout and the overhead of the Job and Helm.
const MAX_UNINSTALL_TIME: Duration = Duration::from_secs(50);

pub fn uninstall_with_a_node_lost(cluster: &Cluster) {
    cluster.apply(LEFT).unwrap();
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=20s", "xdpfilter/left"]).unwrap();
    let switch = cluster.netns("cp");
    switch.ip(&["link", "set", LOST_PORT, "down"]).unwrap();
    // The cluster takes seconds to notice the lost node, and must not schedule the Job there.
    cluster.kubectl(&["cordon", LOST]).unwrap();
    let begun = Instant::now();
    let said = cluster.helm(&["uninstall", "sluice", "--namespace", NAMESPACE, "--wait"]).unwrap();
    assert!(begun.elapsed() < MAX_UNINSTALL_TIME, "{:?}", begun.elapsed());
    assert!(
        said.contains(&format!("unreachable nodes that may still enforce their last plan: {LOST}")),
        "{said}"
    );
    for node in NODES.into_iter().filter(|node| *node != LOST) {
        assert!(said.contains(&format!("{node}: detached")), "{said}");
        assert!(is_clean(cluster, node), "{node}");
    }
    assert!(is_attached(cluster, LOST), "the lost node still enforces its plan");
    statuses_name_the_lost_node(cluster);
    switch.ip(&["link", "set", LOST_PORT, "up"]).unwrap();
    let ended =
        || Ok(cluster.on_node(LOST, &["/usr/bin/pgrep", "-x", "sluice-agent"]).is_err().then_some(()));
    eventually(PATIENCE, ended).unwrap();
    assert!(is_attached(cluster, LOST), "the program outlives the agent");
    cluster.on_node(LOST, &["/usr/bin/rm", "-r", "/sys/fs/bpf/sluice", "/var/lib/sluice-agent"]).unwrap();
    eventually(PATIENCE, || Ok(is_clean(cluster, LOST).then_some(()))).unwrap();
    nothing_else_is_left(cluster);
}

/// Returns an object's Ready condition as `STATUS REASON: MESSAGE`.
fn ready_condition(cluster: &Cluster, object: &str) -> String {
    let format =
        r#"jsonpath={range .status.conditions[?(@.type=="Ready")]}{.status} {.reason}: {.message}{end}"#;
    cluster.kubectl(&["get", object, "-o", format]).unwrap()
}

/// A Service that is Ready during the uninstall. Its endpoint needs no pod, because nothing connects to it.
const SERVED: &str = "
apiVersion: v1
kind: Service
metadata: {name: left}
spec: {type: LoadBalancer, loadBalancerClass: sluice.dev/xdp, ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: left, labels: {kubernetes.io/service-name: left}}
addressType: IPv4
ports: [{port: 80}]
endpoints: [{addresses: [10.244.11.99], nodeName: node-a}]
";

pub fn uninstall_reports_every_node_as_detached(cluster: &Cluster) {
    cluster.apply(SERVED).unwrap();
    cluster.kubectl(&["wait", "--for=condition=sluice.dev/Ready", "--timeout=60s", "service/left"]).unwrap();
    cluster.apply(LEFT).unwrap();
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=20s", "xdpfilter/left"]).unwrap();
    cluster.helm(&["uninstall", "sluice", "--namespace", NAMESPACE]).unwrap();
    let filter = ready_condition(cluster, "xdpfilter/left");
    assert!(
        filter.starts_with("False Detached") && filter.ends_with("no node enforces this object"),
        "{filter}"
    );
    let service = &cluster.object("service", "left").unwrap()["status"];
    let ready = &service["conditions"][0];
    assert!(ready["status"] == "False" && ready["reason"] == "Detached", "{service}");
    assert_eq!(service["loadBalancer"]["ingress"][0]["ip"], "203.0.113.1");
    let statuses =
        cluster.kubectl(&["get", "xdpfilters,xdpnodes", "-o", "jsonpath={.items[*].status}"]).unwrap();
    assert!(!statuses.contains("last plan") && !statuses.contains("xdpMode"), "{statuses}");
    for node in NODES {
        assert!(is_clean(cluster, node), "{node}");
        assert!(
            ready_condition(cluster, &format!("xdpnode/{node}")).starts_with("False Detached"),
            "{statuses}"
        );
    }
}

fn statuses_name_the_lost_node(cluster: &Cluster) {
    let ready = |object: &str| ready_condition(cluster, object);
    let filter = ready("xdpfilter/left");
    assert!(
        filter.starts_with("False Detached") && filter.ends_with(&format!("this object: {LOST}")),
        "{filter}"
    );
    for node in NODES {
        let expected = if node == LOST { "Unknown Unreachable" } else { "False Detached" };
        let found = ready(&format!("xdpnode/{node}"));
        assert!(found.starts_with(expected), "{node}: {found}");
    }
}

fn is_attached(cluster: &Cluster, node: &str) -> bool {
    cluster.netns(node).ip(&["-d", "link"]).unwrap().contains("sluice_xdp")
}

fn is_clean(cluster: &Cluster, node: &str) -> bool {
    let left = cluster.on_node(node, &["/bin/sh", "-c", "ls /sys/fs/bpf/sluice /var/lib/sluice-agent/*"]);
    left.is_err() && !is_attached(cluster, node)
}

/// In the order in which kubectl lists them.
const CRDS: [&str; 8] = [
    "xdpaddresspools",
    "xdpaddresssets",
    "xdpbgppeers",
    "xdpfilters",
    "xdploadbalancers",
    "xdpmitigations",
    "xdpnodes",
    "xdpprotections",
];

fn nothing_else_is_left(cluster: &Cluster) {
    let crds = cluster.kubectl(&["get", "crd", "-o", "name"]).unwrap();
    let kept = crds.lines().filter_map(|name| name.rsplit('/').next()?.strip_suffix(".sluice.dev"));
    assert!(kept.eq(CRDS), "{crds}");
    let kinds = "all,configmap,secret,serviceaccount,role,rolebinding,pvc";
    let left = eventually(PATIENCE, || {
        let left = cluster.kubectl(&["get", kinds, "-n", NAMESPACE, "-o", "name"])?;
        let left: Vec<&str> = left.lines().filter(|name| !UNRELATED_OBJECTS.contains(name)).collect();
        let claims = [0, 1, 2].map(|replica| format!("persistentvolumeclaim/data-sluice-operator-{replica}"));
        Ok((left == claims).then_some(()))
    });
    left.unwrap_or_else(|_| panic!("{}", cluster.kubectl(&["get", kinds, "-n", NAMESPACE]).unwrap()));
    let roles = cluster.kubectl(&["get", "clusterrole,clusterrolebinding", "-o", "name"]).unwrap();
    assert!(!roles.contains("sluice"), "{roles}");
    leftovers_can_be_deleted_without_an_operator(cluster);
}

/// Runs the commands from docs/install/kubernetes.md while an object still exists. No finalizer may block them.
fn leftovers_can_be_deleted_without_an_operator(cluster: &Cluster) {
    let crds = CRDS.map(|kind| format!("{kind}.sluice.dev"));
    let crds: Vec<&str> = crds.iter().map(String::as_str).collect();
    cluster.kubectl(&[&["delete", "crd", "--timeout=20s"], &crds[..]].concat()).unwrap();
    let claims = ["delete", "pvc", "--selector=app.kubernetes.io/component=operator", "-n", NAMESPACE];
    cluster.kubectl(&[&claims[..], &["--timeout=20s"]].concat()).unwrap();
    cluster.kubectl(&["delete", "namespace", NAMESPACE, "--timeout=30s"]).unwrap();
}

/// Objects that Kubernetes or the test created in the namespace.
const UNRELATED_OBJECTS: [&str; 4] = [
    "configmap/kube-root-ca.crt",
    "secret/own",
    "serviceaccount/default",
    "rolebinding.rbac.authorization.k8s.io/users",
];
