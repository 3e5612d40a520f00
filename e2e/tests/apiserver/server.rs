//! Starts an API server with the chart's service accounts and RBAC roles, and an operator under one of those accounts.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use sluice_e2e::harness::cluster::Cluster;
use sluice_e2e::traffic::http::ask;
use sluice_proto::OPERATOR_NAME;
use sluice_testkit::ports::unused_address;
use sluice_testkit::process::{Process, eventually, program};
use tempfile::TempDir;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use super::PATIENCE;

pub const NAMESPACE: &str = "sluice-system";
/// The only namespace whose ConfigMaps the operator may read.
pub const LISTS: &str = "lists";

pub struct Server {
    pub cluster: Cluster,
    pub directory: TempDir,
    /// Where the operator receives sFlow.
    pub sflow: SocketAddr,
}

pub struct Operator {
    pub address: String,
    metrics: String,
    pub ca: String,
    pub process: Process,
}

impl Operator {
    /// Connects to the operator, optionally with a client certificate.
    pub async fn channel(&self, identity: Option<&Identity>) -> Channel {
        let mut tls =
            ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.ca)).domain_name(OPERATOR_NAME);
        if let Some(identity) = identity {
            tls = tls.identity(identity.clone());
        }
        let endpoint = Endpoint::from_shared(format!("https://{}", self.address)).unwrap();
        endpoint.tls_config(tls).unwrap().connect().await.unwrap()
    }

    /// Waits until the operator's metrics contain this line.
    pub fn wait_for_metric(&self, line: &str) {
        let counts = || {
            let metrics = ask(TcpStream::connect(&self.metrics)?, "/metrics")?;
            Ok(metrics.lines().any(|found| found == line).then_some(()))
        };
        eventually(PATIENCE, counts).unwrap_or_else(|error| panic!("{line}: {error:#}\n{}", self.log()));
    }

    /// Returns the value of a series, if the operator exports it.
    pub fn metric(&self, series: &str) -> Option<u64> {
        let metrics = ask(TcpStream::connect(&self.metrics).ok()?, "/metrics").ok()?;
        metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    }

    pub fn is_ready(&self) -> bool {
        let answer = TcpStream::connect(&self.metrics).ok().and_then(|stream| ask(stream, "/readyz").ok());
        answer.is_some_and(|body| body.trim() == "ok")
    }

    pub fn log(&self) -> String {
        self.process.log()
    }
}

/// Written as JSON, which is also valid YAML.
const POOLS: &str = r#"[{"name": "public", "prefixes": ["203.0.113.0/24"], "namespaces": []}]"#;

/// These pods never run, but their tokens name their nodes. The pod `other` uses a different service account.
const PODS: &str = "
apiVersion: v1
kind: ServiceAccount
metadata: {name: other, namespace: sluice-system}
---
apiVersion: v1
kind: Node
metadata: {name: node-a, labels: {agent: meant}}
---
apiVersion: v1
kind: Node
metadata: {name: node-b, labels: {agent: meant}}
---
apiVersion: v1
kind: Node
metadata: {name: lonely, labels: {role: lonely, agent: meant}}
---
apiVersion: v1
kind: Pod
metadata: {name: agent-a, namespace: sluice-system}
spec: {serviceAccountName: sluice-agent, nodeName: node-a, containers: [{name: agent, image: none}]}
---
apiVersion: v1
kind: Pod
metadata: {name: agent-b, namespace: sluice-system}
spec: {serviceAccountName: sluice-agent, nodeName: node-b, containers: [{name: agent, image: none}]}
---
apiVersion: v1
kind: Pod
metadata: {name: other, namespace: sluice-system}
spec: {serviceAccountName: other, nodeName: node-b, containers: [{name: agent, image: none}]}
";

impl Server {
    /// `name` must be unique among the tests.
    pub fn start(name: &str) -> Server {
        let (cluster, directory) = (Cluster::api(name).unwrap(), TempDir::new().unwrap());
        let sflow = unused_address();
        let server = Server { cluster, directory, sflow };
        server.kubectl(&["create", "namespace", NAMESPACE]);
        server.kubectl(&["create", "namespace", LISTS]);
        let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/sluice");
        let mut render = vec!["template", "sluice", chart, "--namespace", NAMESPACE, "--kube-version=1.37.0"];
        let pools = format!("--set-json=fleet.addressPools={POOLS}");
        render.push(&pools);
        let lists = format!("--set=addressSets.configMapNamespaces={{{LISTS}}}");
        render.push(&lists);
        render.push("--set=agent.readinessTaint=true");
        let parts = ["crds", "operator-rbac", "user-rbac", "agent"]
            .map(|part| format!("--show-only=templates/{part}.yaml"));
        render.extend(parts.iter().map(String::as_str));
        server.cluster.apply(&server.cluster.helm(&render).unwrap()).unwrap();
        server.kubectl(&["wait", "--for=condition=Established", "--timeout=30s", "crd", "--all"]);
        server.cluster.apply(PODS).unwrap();
        server
    }

    /// Starts a server whose nodes the agents' DaemonSet does not select.
    /// Other nodes without an agent become unreachable after a minute, which changes the status of every policy.
    pub fn start_without_agents(name: &str) -> Server {
        let server = Server::start(name);
        server.kubectl(&["label", "nodes", "--all", "agent-"]);
        server
    }

    /// Starts an operator whose only credential is its service account token.
    pub fn start_operator(&self) -> Operator {
        self.start_operator_with(POOLS)
    }

    /// `pools` is the JSON of `fleet.addressPools`.
    pub fn start_operator_with(&self, pools: &str) -> Operator {
        let mut operator =
            self.spawn_operator("operator", &format!("addressPools: {pools}"), unused_address(), &[]);
        let file = self.directory.path().join("operator/pki/ca.crt");
        let ca = eventually(PATIENCE, || Ok(read(&file).filter(|_| connects(&operator.address))));
        operator.ca = ca.unwrap_or_else(|error| panic!("no operator: {error:#}\n{}", operator.log()));
        operator
    }

    /// Returns at once, without the CA. `name` selects the data directory, and `settings` is YAML for the fleet configuration.
    pub fn spawn_operator(
        &self,
        name: &str,
        settings: &str,
        address: SocketAddr,
        arguments: &[&str],
    ) -> Operator {
        let token = self.token("sluice-operator", &[]);
        let kubeconfig = self.cluster.kubeconfig_of(name, &token, self.directory.path()).unwrap();
        let data = self.directory.path().join(name);
        let fleet = data.with_extension("yaml");
        let sflow = format!("sflow: {{listen: '{}', senders: [127.0.0.1/32]}}", self.sflow);
        std::fs::write(&fleet, format!("{settings}\n{sflow}\n")).unwrap();
        let [address, metrics] = [address, unused_address()].map(|address| address.to_string());
        let mut command = Command::new(program("sluice-operator").unwrap());
        command.env("KUBECONFIG", &kubeconfig);
        command
            .args(["--source", "kubernetes", "--namespace", NAMESPACE, "--readiness-taint", "--data"])
            .arg(&data);
        command.arg("--fleet").arg(&fleet).env("SLUICE_AGENTS_ON", "agent=meant");
        command.env("SLUICE_READINESS_TAINT_KEY", super::taint::KEY);
        command.args(["--listen", &address, "--metrics", &metrics]).args(arguments);
        let process = Process::start(name, self.directory.path(), command).unwrap();
        Operator { address, metrics, ca: String::new(), process }
    }

    pub fn kubectl(&self, arguments: &[&str]) -> String {
        self.cluster.kubectl(arguments).unwrap()
    }

    /// Creates the objects as a restore does, with new uids. Unlike an apply, it also takes large ones.
    pub fn create(&self, yaml: &str) {
        let file = self.directory.path().join("created.yaml");
        std::fs::write(&file, yaml).unwrap();
        self.kubectl(&["create", "-f", file.to_str().unwrap()]);
    }

    /// Rejects the creation and the update of these resources unless the CEL expression holds. They must include `secrets`.
    pub fn reject_writes(&self, resources: &[&str], unless: &str) {
        let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE", "UPDATE"], "resources": resources});
        let is_ours = json!({"name": "ours", "expression": "!request.userInfo.username.startsWith('system:apiserver')"});
        let policy = json!({
            "matchConstraints": {"resourceRules": [rule]},
            "matchConditions": [is_ours],
            "validations": [{"expression": unless}],
        });
        let binding = json!({"policyName": "house-rule", "validationActions": ["Deny"]});
        for (kind, spec) in
            [("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding)]
        {
            let object = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "house-rule"}, "spec": spec});
            self.cluster.apply(&object.to_string()).unwrap();
        }
        let probe = ["create", "secret", "generic", "probe", "--dry-run=server", "-n", NAMESPACE];
        eventually(PATIENCE, || Ok(self.cluster.kubectl(&probe).err())).unwrap();
    }

    /// Creates a service account token. An empty `audiences` selects the API server's own audience.
    pub fn token(&self, account: &str, audiences: &[&str]) -> String {
        self.create_token(account, audiences, &[])
    }

    /// The token that a kubelet would project into the pod.
    pub fn token_of_pod(&self, pod: &str, audiences: &[&str]) -> String {
        let found =
            self.kubectl(&["get", "pod", pod, "-n", NAMESPACE, "-o", "jsonpath={.spec.serviceAccountName}"]);
        let bound = ["--bound-object-kind=Pod".to_owned(), format!("--bound-object-name={pod}")];
        self.create_token(&found, audiences, &bound)
    }

    fn create_token(&self, account: &str, audiences: &[&str], more: &[String]) -> String {
        let audiences: Vec<String> =
            audiences.iter().map(|audience| format!("--audience={audience}")).collect();
        let mut arguments = vec!["create", "token", account, "-n", NAMESPACE];
        arguments.extend(audiences.iter().chain(more).map(String::as_str));
        self.kubectl(&arguments).trim().to_owned()
    }

    /// Returns whether a service account has this permission in all namespaces.
    pub fn may(&self, account: &str, verb: &str, what: &str) -> bool {
        let account = format!("--as=system:serviceaccount:{NAMESPACE}:{account}");
        // Exit code 1 means no.
        self.cluster.kubectl(&["auth", "can-i", verb, what, "--all-namespaces", &account]).is_ok()
    }

    /// Waits until an object's Ready condition has this reason, and returns its message.
    pub fn wait_for_condition(&self, object: &str, reason: &str) -> String {
        let (kind, name) = object.split_once('/').unwrap();
        let found = self.cluster.wait_for(kind, name, PATIENCE, |object| ready(object)["reason"] == reason);
        ready(&found.unwrap())["message"].as_str().unwrap().to_owned()
    }

    /// Writes a pod's status, because this cluster has no kubelet.
    pub fn set_pod_status(&self, pod: &str, status: &Value) {
        let patch = json!({"status": status}).to_string();
        let pod = ["patch", "pod", pod, "-n", NAMESPACE];
        self.kubectl(&[&pod[..], &["--subresource=status", "--type=merge", "--patch", &patch]].concat());
    }
}

/// Returns an object's Ready condition.
pub fn ready(object: &Value) -> &Value {
    let conditions = object["status"]["conditions"].as_array();
    conditions.into_iter().flatten().find(|one| one["type"] == "Ready").unwrap_or(&Value::Null)
}

fn read(file: &Path) -> Option<String> {
    std::fs::read_to_string(file).ok()
}

fn connects(address: &str) -> bool {
    std::net::TcpStream::connect(address).is_ok()
}
