//! Tests a node-by-node rollout and the commands in `docs/guides/rollouts.md` that pause, roll back and resume it.

use serde_json::Value;
use sluice_e2e::harness::cluster::Cluster;
use sluice_testkit::process::eventually;

use super::doc_commands::Terminal;
use super::ready_checker::open_on;
use super::{NODES, PATIENCE};

/// No other edit uses these ports.
const PORTS: [u16; 2] = [20_051, 20_052];

fn staged(port: u16) -> String {
    format!(
        "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {{name: staged}}
spec:
  interfaces: {{names: [eth0]}}
  rules: [{{name: port, action: Drop, match: {{protocols: [UDP], destinationPorts: ['{port}']}}}}]
  rollout: {{steps: [{{nodes: '1', hold: 1h}}]}}
"
    )
}

pub fn by_command(cluster: &Cluster, terminal: &Terminal<'_>) {
    let [former, newest] = PORTS;
    let order = |order: &str| terminal.run(&format!("kubectl sluice rollout {order} staged")).unwrap();
    cluster.apply(&staged(former)).unwrap();
    until(terminal, "Holding");
    assert_eq!(open_on(cluster, former).len(), 2, "one node is updated");
    until_health(cluster, "InProgress");
    order("promote");
    terminal.run("kubectl sluice rollout status staged --wait 20s").unwrap();
    assert_eq!(open_on(cluster, former), [""; 0]);
    until_health(cluster, "Current");

    cluster.apply(&staged(newest)).unwrap();
    assert_eq!(cluster.health("xdpfilter/staged").unwrap(), "InProgress", "right after the edit");
    until(terminal, "Holding");
    order("pause");
    until(terminal, "Paused");
    order("resume");
    let held = until(terminal, "Holding");
    assert_eq!((&held["updated"], &held["total"]), (&1.into(), &3.into()), "{held}");
    assert_eq!((open_on(cluster, former).len(), open_on(cluster, newest).len()), (1, 2));
    order("undo");
    until(terminal, "RolledBack");
    until_health(cluster, "Failed");
    terminal.run("kubectl sluice rollout status staged --wait 1s").expect_err("the rollout has failed");
    let back = || Ok((open_on(cluster, newest) == NODES).then_some(()));
    eventually(PATIENCE, back).unwrap_or_else(|_| panic!("{}", cluster.log_tails()));
    assert_eq!(open_on(cluster, former), [""; 0], "the previous generation is active");
    let history = terminal.run("kubectl sluice rollout history staged --revision 2").unwrap();
    assert!(history.contains(&newest.to_string()) && history.contains(&former.to_string()), "{history}");

    // Remove the rollout, so that the deletion reaches all nodes at once.
    cluster
        .kubectl(&["patch", "xdpfilter/staged", "--type=merge", "-p", r#"{"spec":{"rollout":null}}"#])
        .unwrap();
    cluster.kubectl(&["wait", "--for=condition=Ready", "--timeout=20s", "xdpfilter/staged"]).unwrap();
    cluster.kubectl(&["delete", "xdpfilter/staged"]).unwrap();
    let gone = || Ok((open_on(cluster, newest) == NODES).then_some(()));
    eventually(PATIENCE, gone).unwrap_or_else(|_| panic!("{}", cluster.log_tails()));
}

/// Waits until the filter has this health in GitOps tools.
fn until_health(cluster: &Cluster, wanted: &str) {
    let found = eventually(PATIENCE, || Ok((cluster.health("xdpfilter/staged")? == wanted).then_some(())));
    found.unwrap_or_else(|error| panic!("{wanted}: {error:#}: {:?}", cluster.object("xdpfilter", "staged")));
}

fn until(terminal: &Terminal<'_>, phase: &str) -> Value {
    let mut last = String::new();
    let found = eventually(PATIENCE, || {
        last = terminal
            .run("kubectl sluice rollout status staged -o json")
            .unwrap_or_else(|error| error.to_string());
        let found: Value = serde_json::from_str(&last).unwrap_or_default();
        Ok(Some(found["filters"][0].clone()).filter(|filter| filter["phase"] == phase))
    });
    found.unwrap_or_else(|_| panic!("not {phase}: {last}"))
}
