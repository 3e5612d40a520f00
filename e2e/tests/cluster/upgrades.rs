//! Tests a Helm upgrade from the previous chart and a rollback from a release that does not start.
//!
//! Neither may disturb the active policies.

use std::time::Duration;

use serde_json::Value;
use sluice_e2e::harness::cluster::{Cluster, Release};
use sluice_e2e::harness::process::eventually;

use super::disruptions::{Floods, ready_everywhere};
use super::install::{PATIENT_HELM, chart, values};
use super::ready_checker::{an_edit_reaches_every_node, close_another_port, open_on};
use super::{NAMESPACE, PATIENCE};
use crate::releases::{fixture, former_programs, former_release};

pub fn previous_chart() -> String {
    fixture(former_release(), "chart.tgz")
}

/// Without the programs of the previous release, the current ones run under its version.
pub fn previous_release() -> anyhow::Result<Release> {
    Ok(Release {
        version: former_release(),
        programs: former_programs().map_or_else(|| Release::this().map(|this| this.programs), Ok)?,
        // Nobody uninstalls it.
        images: &["operator", "agent"],
    })
}

/// Whether the programs of the previous release run before the upgrade.
pub fn is_real() -> bool {
    former_programs().is_some()
}

const TAINTED: [&str; 2] = ["--set", "agent.readinessTaint=true"];

fn schema(cluster: &Cluster) -> Value {
    cluster.object("crd", "xdpfilters.sluice.dev").unwrap()["spec"]["versions"][0]["schema"].take()
}

/// Every pod of operator and agents is replaced, one after the other, and the schema of stored objects with them. Replicas of
/// both versions agree on edits meanwhile.
pub fn from_the_previous_chart(cluster: &Cluster, floods: &Floods) {
    let before = cluster.object("xdploadbalancer", "web").unwrap();
    let previous_schema = schema(cluster);
    let chart = chart();
    let upgrade = [&["upgrade", "sluice", &chart][..], &values(), &TAINTED].concat();
    let closed = std::thread::scope(|scope| {
        let upgraded = scope.spawn(|| {
            cluster.helm(&upgrade).unwrap();
            rolled_out(cluster);
        });
        let mut closed = Vec::new();
        while !upgraded.is_finished() {
            closed.push(close_another_port(cluster));
            std::thread::sleep(BETWEEN_EDITS);
        }
        upgraded.join().unwrap();
        closed
    });
    floods.flow();
    assert!(schema(cluster) != previous_schema, "the upgrade replaces the CRDs");
    ready_everywhere(cluster);
    an_edit_reaches_every_node(cluster);
    println!("{} edits while replicas of two versions agree on them", closed.len());
    for port in closed {
        assert_eq!(open_on(cluster, port), [""; 0], "the edit that closes port {port} is lost");
    }
    let after = cluster.object("xdploadbalancer", "web").unwrap();
    for field in ["/metadata/uid", "/metadata/generation", "/spec"] {
        assert_eq!(
            before.pointer(field),
            after.pointer(field),
            "{field} of an object that was stored before"
        );
    }
}

const BETWEEN_EDITS: Duration = Duration::from_secs(3);

/// Images that are not there: one replica and one agent are away until somebody rolls back, and their nodes enforce on.
pub fn rolled_back(cluster: &Cluster, floods: &Floods) {
    let upgrade = ["upgrade", "sluice", &chart(), "--set", "image.tag=missing"];
    let mut values = values();
    let at = values.iter().position(|value| *value == PATIENT_HELM).unwrap();
    values[at] = "3s";
    cluster.helm(&[&upgrade[..], &values, &TAINTED].concat()).expect_err("no image");
    let away = |what: &str, field: &str| {
        let path = format!("jsonpath={{.status.{field}}}");
        let counted =
            || Ok((cluster.kubectl(&["get", what, "-n", NAMESPACE, "-o", &path])? == "2").then_some(()));
        eventually(PATIENCE, counted).unwrap_or_else(|_| panic!("{what}: {}", cluster.log_tails()));
    };
    away("sts/sluice-operator", "readyReplicas");
    away("ds/sluice-agent", "numberReady");
    floods.flow();
    cluster
        .helm(&["rollback", "sluice", "--namespace", NAMESPACE, "--wait", "--timeout", PATIENT_HELM])
        .unwrap();
    rolled_out(cluster);
    ready_everywhere(cluster);
    floods.flow();
}

pub fn is_ready(object: &Value) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|one| one["type"] == "Ready" && one["status"] == "True")
}

fn rolled_out(cluster: &Cluster) {
    for what in ["sts/sluice-operator", "ds/sluice-agent"] {
        cluster.kubectl(&["rollout", "status", "-n", NAMESPACE, what, "--timeout=180s"]).unwrap();
    }
}
