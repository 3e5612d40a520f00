//! Tests a Helm upgrade from the previous release, a rollback to it, and a rollback from a release that does not start.
//!
//! None may disturb the active policies.

use std::time::Duration;

use serde_json::Value;
use sluice_e2e::harness::cluster::{Cluster, Release};
use sluice_testkit::process::{eventually, run};

use super::disruptions::{Floods, ready_everywhere};
use super::install::{PATIENT_HELM, chart, values};
use super::ready_checker::{an_edit_reaches_every_node, close_another_port, open_on};
use super::{NAMESPACE, PATIENCE};
use crate::releases::{PREVIOUS_RELEASE, fixture, former_programs};

pub fn previous_chart() -> String {
    fixture(PREVIOUS_RELEASE, "chart.tgz")
}

/// Without the programs of the previous release, the current ones run under its version.
pub fn previous_release() -> anyhow::Result<Release> {
    Ok(Release {
        version: PREVIOUS_RELEASE,
        programs: former_programs().map_or_else(|| Release::this().map(|this| this.programs), Ok)?,
        // Only the uninstall job and `helm test` need the CLI image, and neither runs with this release.
        images: &["operator", "agent"],
    })
}

const WORKLOADS: [&str; 2] = ["sts/sluice-operator", "ds/sluice-agent"];
const TAINTED: [&str; 2] = ["--set", "agent.readinessTaint=true"];

fn schema(cluster: &Cluster) -> Value {
    cluster.object("crd", "xdpfilters.sluice.dev").unwrap()["spec"]["versions"][0]["schema"].take()
}

/// Whether the XdpFilter CRD differs between the previous chart and this one.
fn has_new_schema() -> bool {
    let file = "files/crds/xdpfilters.yaml";
    let previous = run("tar", &["xOf", &previous_chart(), &format!("sluice/{file}")]).unwrap();
    let current = std::fs::read_to_string(format!("{}/{file}", chart())).unwrap();
    let schema =
        |text: &str| serde_saphyr::from_str::<Value>(text).unwrap()["spec"]["versions"][0]["schema"].take();
    schema(&previous) != schema(&current)
}

/// The upgrade replaces the CRDs, and the operator and agent pods one at a time. Replicas of both releases commit edits
/// meanwhile.
pub fn from_the_previous_chart(cluster: &Cluster, floods: &Floods) {
    let before = cluster.object("xdploadbalancer", "web").unwrap();
    let previous_schema = schema(cluster);
    let closed = std::thread::scope(|scope| {
        let upgraded = scope.spawn(|| upgrade(cluster));
        let mut closed = Vec::new();
        while !upgraded.is_finished() {
            closed.push(close_another_port(cluster));
            std::thread::sleep(BETWEEN_EDITS);
        }
        upgraded.join().unwrap();
        closed
    });
    floods.flow();
    assert_eq!(schema(cluster) != previous_schema, has_new_schema(), "the upgrade replaces the CRDs");
    ready_everywhere(cluster);
    an_edit_reaches_every_node(cluster);
    println!("{} edits were committed during the upgrade", closed.len());
    for port in closed {
        assert_eq!(open_on(cluster, port), [""; 0], "the edit that closes port {port} is lost");
    }
    let after = cluster.object("xdploadbalancer", "web").unwrap();
    for field in ["/metadata/uid", "/metadata/generation", "/spec"] {
        assert_eq!(
            before.pointer(field),
            after.pointer(field),
            "the upgrade changed {field} of an existing object"
        );
    }
}

const BETWEEN_EDITS: Duration = Duration::from_secs(3);

/// Rolls back to the previous release, which then runs on the stores and pins of this one, and upgrades again.
pub fn back_and_forth(cluster: &Cluster, floods: &Floods) {
    let assert_enforced_by = |version: &str| {
        for workload in WORKLOADS {
            let path = "jsonpath={.spec.template.spec.containers[0].image}";
            let image = cluster.kubectl(&["get", workload, "-n", NAMESPACE, "-o", path]).unwrap();
            assert!(image.ends_with(version), "{workload} runs {image} instead of {version}");
        }
        ready_everywhere(cluster);
        an_edit_reaches_every_node(cluster);
        floods.flow();
    };
    roll_back(cluster);
    assert_enforced_by(PREVIOUS_RELEASE);
    upgrade(cluster);
    assert_enforced_by(env!("CARGO_PKG_VERSION"));
}

/// Upgrades to missing images without their check. One replica and one agent are down until the rollback, and their nodes keep enforcing.
pub fn rolled_back(cluster: &Cluster, floods: &Floods) {
    let upgrade = ["upgrade", "sluice", &chart(), "--set", "image.tag=missing", "--no-hooks"];
    let mut values = values();
    let at = values.iter().position(|value| *value == PATIENT_HELM).unwrap();
    values[at] = "3s";
    cluster.helm(&[&upgrade[..], &values, &TAINTED].concat()).expect_err("the images are missing");
    let await_two_ready = |workload: &str, field: &str| {
        let path = format!("jsonpath={{.status.{field}}}");
        let counted =
            || Ok((cluster.kubectl(&["get", workload, "-n", NAMESPACE, "-o", &path])? == "2").then_some(()));
        eventually(PATIENCE, counted).unwrap_or_else(|_| panic!("{workload}: {}", cluster.log_tails()));
    };
    await_two_ready("sts/sluice-operator", "readyReplicas");
    await_two_ready("ds/sluice-agent", "numberReady");
    floods.flow();
    roll_back(cluster);
    ready_everywhere(cluster);
    floods.flow();
}

pub fn is_ready(object: &Value) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|one| one["type"] == "Ready" && one["status"] == "True")
}

fn upgrade(cluster: &Cluster) {
    cluster.helm(&[&["upgrade", "sluice", &chart()][..], &values(), &TAINTED].concat()).unwrap();
    wait_until_rolled_out(cluster);
}

/// Returns to Helm's previous revision.
pub fn roll_back(cluster: &Cluster) {
    cluster
        .helm(&["rollback", "sluice", "--namespace", NAMESPACE, "--wait", "--timeout", PATIENT_HELM])
        .unwrap();
    wait_until_rolled_out(cluster);
}

pub fn wait_until_rolled_out(cluster: &Cluster) {
    for workload in WORKLOADS {
        cluster.kubectl(&["rollout", "status", "-n", NAMESPACE, workload, "--timeout=180s"]).unwrap();
    }
}
