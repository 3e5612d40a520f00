//! Tests the capture permission with a real API server and the chart's roles.

use std::process::Command;

use sluice_e2e::harness::cluster::Cluster;
use sluice_proto::OPERATOR_NAME;
use sluice_proto::v1::CaptureRequest;
use sluice_proto::v1::admin_client::AdminClient;
use sluice_testkit::ports::unused_address;
use sluice_testkit::process::{Process, eventually, program};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};
use tonic::{Code, Request};

use crate::cli::fleet::PATIENCE;

const NAMESPACE: &str = "sluice-system";
const ONE_NODE: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: capture-node-a}
rules: [{apiGroups: [sluice.dev], resources: [xdpnodes/capture], resourceNames: [node-a], verbs: [create]}]
---
apiVersion: v1
kind: Node
metadata: {name: node-a}
---
apiVersion: v1
kind: Node
metadata: {name: node-b}
";

mod slow {
    use super::*;

    #[test]
    fn only_the_capture_permission_allows_a_capture() {
        let (cluster, directory) = (Cluster::api("capture").unwrap(), tempfile::tempdir().unwrap());
        let kubectl = |line: &str| cluster.kubectl(&line.split(' ').collect::<Vec<_>>()).unwrap();
        let token =
            |account: &str| kubectl(&format!("create token {account} -n {NAMESPACE}")).trim().to_owned();
        kubectl(&format!("create namespace {NAMESPACE}"));
        let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/sluice");
        let mut render = vec!["template", "sluice", chart, "--namespace", NAMESPACE, "--kube-version=1.37.0"];
        let parts =
            ["crds", "operator-rbac", "user-rbac"].map(|part| format!("--show-only=templates/{part}.yaml"));
        render.extend(parts.iter().map(String::as_str));
        cluster.apply(&cluster.helm(&render).unwrap()).unwrap();
        cluster.apply(ONE_NODE).unwrap();
        let [viewer, capturer, limited] = ["sluice-view", "sluice-capture", "capture-node-a"].map(|role| {
            kubectl(&format!("create serviceaccount {role} -n {NAMESPACE}"));
            kubectl(&format!(
                "create clusterrolebinding {role} --clusterrole={role} --serviceaccount={NAMESPACE}:{role}"
            ));
            token(role)
        });
        kubectl("wait --for=condition=Established --timeout=30s crd --all");

        let address = unused_address().to_string();
        let mut command = Command::new(program("sluice-operator").unwrap());
        command.env(
            "KUBECONFIG",
            cluster.kubeconfig_of("operator", &token("sluice-operator"), directory.path()).unwrap(),
        );
        command.args(["--source", "kubernetes", "--namespace", NAMESPACE, "--listen", &address]);
        command.args(["--metrics", "127.0.0.1:0", "--data"]).arg(directory.path().join("data"));
        let operator = Process::start("operator", directory.path(), command).unwrap();

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let capture = |token: &str, nodes: &[&str]| -> anyhow::Result<Code> {
            let ca = Certificate::from_pem(std::fs::read(directory.path().join("data/pki/ca.crt"))?);
            let tls = ClientTlsConfig::new().ca_certificate(ca).domain_name(OPERATOR_NAME);
            let endpoint = Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls)?;
            let nodes = nodes.iter().map(|&node| node.to_owned()).collect();
            let mut request = Request::new(CaptureRequest {
                nodes,
                snap_length: 64,
                rate: 1,
                for_ms: 1,
                ..Default::default()
            });
            request.metadata_mut().insert("authorization", format!("Bearer {token}").parse()?);
            runtime.block_on(async {
                let answer = AdminClient::new(endpoint.connect().await?).capture(request).await;
                Ok(answer.map_or_else(|status| status.code(), |_| Code::Ok))
            })
        };
        let allowed =
            eventually(PATIENCE, || Ok(capture(&limited, &["node-a"]).ok().filter(|code| *code == Code::Ok)));
        allowed.unwrap_or_else(|error| {
            panic!("{error}: {:?}\n{}", capture(&limited, &["node-a"]), operator.log())
        });
        for (token, nodes, expected) in [
            (&capturer, &[][..], Code::Ok),
            (&capturer, &["node-b"], Code::Ok),
            (&limited, &[], Code::PermissionDenied),
            (&limited, &["node-a", "node-b"], Code::PermissionDenied),
            (&viewer, &[], Code::PermissionDenied),
            (&viewer, &["node-a"], Code::PermissionDenied),
        ] {
            assert_eq!(capture(token, nodes).unwrap(), expected, "{nodes:?}");
        }
        assert!(
            operator.log().contains("system:serviceaccount:sluice-system:sluice-capture"),
            "captures are logged"
        );
    }
}
