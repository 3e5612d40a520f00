//! Tests that GitOps tools see no diff against the declared objects, whatever the operator writes.

use std::fs::{read_dir, read_to_string, write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use serde_json::{Value, json};
use sluice_crds::Kind;
use sluice_index::ObjectKey;
use sluice_status::writer::kubernetes::KubernetesWriter;
use tempfile::TempDir;

use super::server::Server;
use super::{BALANCER, FILTER, PATIENCE, PROTECTION, SET};

const KINDS: &str = "xdpfilters,xdploadbalancers,xdpaddresssets,xdpprotections,xdpbgppeers,xdpaddresspools";

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// kstatus treats an object without a status as healthy.
pub fn unreconciled_objects_are_not_healthy(server: &Server) {
    for yaml in [FILTER, BALANCER, SET, PROTECTION] {
        let said = server.cluster.apply(yaml).unwrap();
        let object = said.trim().strip_suffix(" created").unwrap();
        assert_eq!(server.cluster.health(object).unwrap(), "InProgress", "{object}");
        server.kubectl(&["delete", object]);
    }
}

/// Both objects have generation 1, and the operator may not have seen the second one yet.
pub fn a_recreated_object_does_not_get_the_old_status(server: &Server) {
    let object = || server.cluster.object("xdpfilter", "nowhere").unwrap();
    server.cluster.apply(FILTER).unwrap();
    let former = object();
    server.kubectl(&["delete", "xdpfilter", "nowhere"]);
    server.cluster.apply(FILTER).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let kubeconfig = Kubeconfig::read_from(&server.cluster.kubeconfig).unwrap();
        let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.unwrap();
        let writer = KubernetesWriter::new(config.try_into().unwrap());
        let (key, status) =
            (ObjectKey::new(Kind::XdpFilter, "", "nowhere"), json!({"observedGeneration": 1}));
        for (meant, is_written) in [(former, false), (object(), true)] {
            assert_eq!(
                writer.write(&key, &text(&meant["metadata"]["uid"]), &status).await.unwrap(),
                is_written
            );
            assert_eq!(object()["status"]["observedGeneration"] == 1, is_written);
        }
    });
    server.kubectl(&["delete", "xdpfilter", "nowhere"]);
}

/// Diffs the examples of all user-written kinds once they have a status, with server-side and client-side apply.
pub fn status_causes_no_diff(server: &Server) {
    let feed_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let copies = examples_with_feeds_at(feed_server.local_addr().unwrap());
    let examples = copies.path().display().to_string();
    for way in [&["--server-side", "--field-manager=gitops"][..], &[]] {
        server.kubectl(&[&["apply", "-f", &examples], way].concat());
        for object in objects(server) {
            let (kind, name) = (text(&object["kind"]).to_lowercase(), text(&object["metadata"]["name"]));
            let said = |object: &Value| {
                let ready = object["status"]["conditions"].as_array().into_iter().flatten();
                let mut generations = ready.map(|condition| &condition["observedGeneration"]);
                generations.any(|generation| *generation == object["metadata"]["generation"])
            };
            server.cluster.wait_for(&kind, &name, PATIENCE, said).unwrap();
        }
        // kubectl reads each object twice, and a status write in between shows as a diff. A real diff survives the retries.
        let diff = [&["diff", "-f", &examples], way].concat();
        if (0..3).all(|_| server.cluster.kubectl(&diff).is_err()) {
            server.kubectl(&diff);
        }
    }
    let objects = objects(server);
    let kinds: std::collections::BTreeSet<String> =
        objects.iter().map(|object| text(&object["kind"])).collect();
    assert_eq!(kinds.len(), Kind::declared().count(), "{kinds:?}");
    objects.iter().for_each(assert_operator_owns_only_status);
}

/// Copies the examples with every feed URL pointing at `address`. A real operator runs here and would fetch the originals.
fn examples_with_feeds_at(address: SocketAddr) -> TempDir {
    let copies = TempDir::new().unwrap();
    for entry in read_dir(repository().join("docs/examples")).unwrap() {
        let entry = entry.unwrap();
        let redirect = |(number, line): (usize, &str)| match line.split_once("url: ") {
            Some((before, _)) => format!("{before}url: http://{address}/{number}\n"),
            None => format!("{line}\n"),
        };
        let text: String = read_to_string(entry.path()).unwrap().lines().enumerate().map(redirect).collect();
        write(copies.path().join(entry.file_name()), text).unwrap();
    }
    copies
}

fn objects(server: &Server) -> Vec<Value> {
    let list: Value = serde_json::from_str(&server.kubectl(&[
        "get",
        KINDS,
        "--all-namespaces",
        "--show-managed-fields",
        "-o",
        "json",
    ]))
    .unwrap();
    list["items"].as_array().unwrap().clone()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Also checks for finalizers, which would block the deletion of a namespace or the CRDs while no operator runs.
fn assert_operator_owns_only_status(object: &Value) {
    let place = format!("{} {}", object["kind"], object["metadata"]["name"]);
    assert!(object["metadata"]["finalizers"].is_null(), "{place}");
    let entries = object["metadata"]["managedFields"].as_array().unwrap();
    let own: Vec<&Value> = entries.iter().filter(|entry| entry["manager"] == "sluice-operator").collect();
    assert!(!own.is_empty(), "{place} has no status");
    for entry in own {
        let fields: Vec<&str> = entry["fieldsV1"].as_object().unwrap().keys().map(String::as_str).collect();
        assert_eq!(
            (&entry["subresource"], &fields[..]),
            (&Value::from("status"), &["f:status"][..]),
            "{place}"
        );
    }
}

/// The CRDs of this API group are not installed.
const FOREIGN: &str = "apiVersion: monitoring.coreos.com/v1";

/// A namespace that has none of the chart's objects yet.
const ELSEWHERE: &str = "elsewhere";

/// Renders the chart with each values file in `ci/` and applies the result as a server-side dry run.
pub fn the_chart_is_admitted(server: &Server) {
    let chart = repository().join("charts/sluice");
    let files = std::fs::read_dir(chart.join("ci")).unwrap().map(|entry| entry.unwrap().path());
    let chart = chart.display().to_string();
    server.kubectl(&["create", "namespace", ELSEWHERE]);
    let mut all = String::new();
    for file in files {
        let values = file.display().to_string();
        let render =
            ["template", "sluice", &chart, "--namespace", ELSEWHERE, "--kube-version=1.37.0", "-f", &values];
        // The pod of `helm test` is admitted only if its ServiceAccount exists, and a dry run creates none.
        let rendered = server.cluster.helm(&[&render[..], &["--skip-tests"]].concat()).unwrap();
        // The CRDs are large and already installed. The operator's binding belongs to the installed release.
        let skipped = [FOREIGN, "kind: CustomResourceDefinition", "name: sluice-only-operator"];
        let admitted = |document: &&str| !skipped.iter().any(|text| document.contains(text));
        for document in rendered.split("\n---\n").filter(admitted) {
            all.push_str("---\n");
            all.push_str(document);
            all.push('\n');
        }
    }
    let file = server.directory.path().join("chart.yaml");
    std::fs::write(&file, all).unwrap();
    let apply = [
        "apply",
        "--server-side",
        "--force-conflicts",
        "--dry-run=server",
        "-f",
        &file.display().to_string(),
    ];
    let said = server.kubectl(&apply);
    for kind in
        ["networkpolicy", "statefulset", "daemonset", "poddisruptionbudget", "configmap/sluice-dashboard"]
    {
        assert!(said.contains(kind), "{kind}: {said}");
    }
}
