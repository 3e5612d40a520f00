//! Tests the CLI as users who are not administrators.

use std::io::{BufRead, BufReader, Write, copy};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use serde_json::{Value, json};
use sluice_e2e::harness::client_certificate::ClientCertificate;
use sluice_e2e::harness::cluster::{Cluster, output};
use sluice_testkit::process::{eventually, program};

use super::{NAMESPACE, PATIENCE};

/// The chart's `sluice-cli` role lets `viewer` and `stranger` reach the operator. `viewer` may list filters and nodes, and
/// `stranger` may list nothing. `debugger` may run commands in the pods.
const RBAC: &str = "
apiVersion: v1
kind: ServiceAccount
metadata: {name: viewer, namespace: default}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: stranger, namespace: default}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: debugger, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: debugger}
rules:
- {apiGroups: [\"\"], resources: [pods], verbs: [get, list]}
- {apiGroups: [\"\"], resources: [pods/exec], verbs: [create, get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: debugger}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: debugger}
subjects: [{kind: ServiceAccount, name: debugger, namespace: default}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: viewer}
rules:
- {apiGroups: [sluice.dev], resources: [xdpfilters, xdpnodes], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: viewer}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: viewer}
subjects: [{kind: ServiceAccount, name: viewer, namespace: default}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: users, namespace: sluice-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sluice-cli}
subjects:
- {kind: ServiceAccount, name: viewer, namespace: default}
- {kind: ServiceAccount, name: stranger, namespace: default}
";

pub struct User {
    kubeconfig: PathBuf,
}

impl User {
    /// Returns `viewer`, `stranger` and `debugger`, in that order.
    pub fn create(cluster: &Cluster, directory: &Path) -> [User; 3] {
        cluster.apply(RBAC).unwrap();
        ["viewer", "stranger", "debugger"].map(|name| {
            let token = cluster.kubectl(&["create", "token", name]).unwrap();
            User { kubeconfig: cluster.kubeconfig_of(name, &token, directory).unwrap() }
        })
    }

    fn sluice(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(program("kubectl-sluice")?);
        output(command.env("KUBECONFIG", &self.kubeconfig).args(arguments))
    }

    pub fn counters(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.sluice(&["get", "counters", "edge", "-o", "json"])?)?)
    }

    pub fn sees_only_what_it_may_list(&self) {
        let status = self.sluice(&["status"]).unwrap();
        assert!(status.contains("edge") && !status.contains("web"), "{status}");
        assert!(self.sluice(&["nodes"]).unwrap().contains("node-c"));
        let error = self.sluice(&["check", "--traffic"]).unwrap_err();
        assert!(format!("{error:#}").contains("may not patch xdpfilters"), "{error:#}");
        let replicas = self.sluice(&["replicas"]).unwrap();
        let states = |state: &str| replicas.matches(state).count();
        assert_eq!((states("decides"), states("follows")), (1, 2), "{replicas}");
        let refused = self.sluice(&["confirm-deletion"]).unwrap_err().to_string();
        assert!(refused.contains("system:serviceaccount:default:viewer may not delete"), "{refused}");
    }

    /// Returns the ordinal of the leader's pod.
    pub fn find_leader(&self) -> usize {
        let decides = || {
            let replicas = self.sluice(&["replicas"])?;
            let line = replicas.lines().find(|line| line.contains("decides"));
            let name = line.and_then(|line| line.strip_prefix("sluice-operator-"));
            Ok(name.and_then(|name| name.split_once('.')?.0.parse().ok()))
        };
        eventually(PATIENCE, decides).unwrap()
    }

    /// A request that passes authorization and admission fails only because it is no WebSocket.
    pub fn viewer_may_not_forward_to_an_agent(cluster: &Cluster) {
        let find = [
            "get",
            "pods",
            "-n",
            NAMESPACE,
            "-l=app.kubernetes.io/component=agent",
            "-o=jsonpath={.items[0].metadata.name}",
        ];
        let path = format!(
            "--raw=/api/v1/namespaces/{NAMESPACE}/pods/{}/portforward",
            cluster.kubectl(&find).unwrap()
        );
        let viewer = "--as=system:serviceaccount:default:viewer";
        for (user, expected) in [(viewer, "only to the operator"), ("--as=", "Upgrade request required")] {
            let error = cluster.kubectl(&["get", &path, user]).unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
    }

    pub fn can_run_why(&self) {
        let why = self.sluice(&["why", "node-a", "edge"]).unwrap();
        assert!(why.starts_with("XdpFilter/edge is enforced on node-a: Programmed"), "{why}");
    }

    pub fn changes_levels(&self) {
        let said = self.sluice(&["log-level", "node/node-a", "debug", "--for", "5s"]).unwrap();
        assert!(said.starts_with("sluice-agent-") && said.contains(": debug until 20"), "{said}");
        let said = self.sluice(&["log-level", "operator"]).unwrap();
        assert_eq!(said.lines().filter(|line| line.ends_with(", as usual")).count(), 3, "{said}");
        let nobody = self.sluice(&["log-level", "node/node-x"]).unwrap_err().to_string();
        assert!(
            nobody.contains("no agent pod in namespace sluice-system with spec.nodeName=node-x"),
            "{nobody}"
        );
    }

    pub fn may_change_no_level(&self) {
        let refused = self.sluice(&["log-level", "operator", "debug"]).unwrap_err().to_string();
        assert!(refused.contains("you need the RBAC permission for pods/exec in sluice-system"), "{refused}");
    }

    /// The example's filter must be dropping packets during this call.
    pub fn sees_drops(&self) {
        let seen = self.sluice(&["drops", "-f", "-c", "1", "--policy", "edge"]).unwrap();
        assert!(seen.contains(" -- edge: udp-flood (Filter)"), "{seen}");
    }

    pub fn is_refused_drops(&self) {
        let refused = self.sluice(&["drops"]).unwrap_err().to_string();
        let words = "system:serviceaccount:default:stranger may list no kind of policy";
        assert!(refused.contains(words), "{refused}");
    }
}

/// The CLI works with a client certificate and through a proxy, and grants no more than the user's own permissions.
pub fn certificate_kubeconfigs_work(cluster: &Cluster, directory: &Path) {
    let mut command = Command::new(program("kubectl-sluice").unwrap());
    command
        .env("KUBECONFIG", &cluster.kubeconfig)
        .env("HTTPS_PROXY", "http://127.0.0.1:1")
        .env("NO_PROXY", "a.test,");
    let replicas =
        output(command.arg("replicas")).expect("a server on loopback is reached without the proxy");
    assert!(replicas.contains("sluice-operator-0"), "{replicas}");

    cluster
        .kubectl(&["create", "clusterrolebinding", "ann", "--clusterrole=sluice-view", "--user=ann"])
        .unwrap();
    cluster
        .kubectl(&["create", "rolebinding", "ann", "--role=sluice-cli", "--user=ann", "-n", NAMESPACE])
        .unwrap();
    let ann = ClientCertificate::issue(cluster, "ca", "ann", "guests", directory).unwrap();
    let mut config: Value =
        serde_saphyr::from_str(&std::fs::read_to_string(&cluster.kubeconfig).unwrap()).unwrap();
    let mut impersonating = config["users"][0]["user"].clone();
    impersonating["as"] = "ann".into();
    let (proxy, tunnels) = start_proxy();
    config["clusters"][0]["cluster"]["proxy-url"] = proxy.into();
    for credentials in [json!({"client-certificate": ann.certificate, "client-key": ann.key}), impersonating]
    {
        config["users"][0]["user"] = credentials;
        let user = User { kubeconfig: directory.join("ann.kubeconfig") };
        std::fs::write(&user.kubeconfig, config.to_string()).unwrap();
        assert!(user.sluice(&["nodes"]).unwrap().contains("node-c"));
        let rejected = user.sluice(&["confirm-deletion"]).unwrap_err().to_string();
        assert!(rejected.contains("ann may not delete"), "{rejected}");
        assert!(tunnels.try_iter().count() > 0, "the proxy was not used");
    }
}

/// Starts an HTTP CONNECT proxy for loopback addresses. Returns its URL, and a channel that gets one message per tunnel.
fn start_proxy() -> (String, Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, (opened, tunnels)) = (format!("http://{}", listener.local_addr().unwrap()), channel());
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let target = head[0].split(' ').nth(1).unwrap();
            assert!(target.starts_with("127.0.0.1:"), "{head:?}");
            let server = TcpStream::connect(target).unwrap();
            _ = opened.send(());
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            for (mut from, mut to) in
                [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)]
            {
                thread::spawn(move || copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Write)));
            }
        }
    });
    (url, tunnels)
}
