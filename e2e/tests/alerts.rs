//! Evaluates the chart's alerts with promtool, on real scrapes of a fleet.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use regex::Regex;
use serde_json::{Value, json};
use sluice_e2e::harness::fleet::Fleet;
use sluice_problem::Reason;
use sluice_testkit::process::eventually;

use crate::cli::metrics;

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/sluice/files/monitoring/alerts.yaml");
const PATIENCE: Duration = Duration::from_secs(45);

/// Waits until exactly these alerts would fire if the fleet stayed as it is for 20 minutes. Each is written as `ALERT NAME REASON`.
#[track_caller]
pub fn expect(fleet: &Fleet, expected: &[&str]) {
    let mut found = Vec::new();
    let waited = eventually(PATIENCE, || {
        found = firing(fleet);
        Ok((found == expected).then_some(()))
    });
    assert!(
        waited.is_ok(),
        "{found:?} fire instead of {expected:?}: {:#?}{}",
        fleet.statuses(),
        fleet.log_tails()
    );
}

/// Returns the series of every process that answers. XDP exceptions are left out, because they include those of other tests.
fn scrape(fleet: &Fleet) -> BTreeMap<String, u64> {
    let agents = fleet.edges.iter().map(|edge| (edge.name.as_str(), &edge.netns, 9500));
    let mut all = BTreeMap::new();
    for (instance, netns, port) in agents.chain([("operator", &fleet.hub, 9090)]) {
        let text = metrics::scrape(netns, port).unwrap_or_default();
        for line in
            text.lines().filter(|line| line.starts_with("sluice_") && !line.starts_with("sluice_xdp_"))
        {
            let (series, value) = line.rsplit_once(' ').unwrap();
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            all.insert(format!("{name}{{instance={instance:?},{labels}"), value.parse().unwrap());
        }
    }
    all
}

fn firing(fleet: &Fleet) -> Vec<String> {
    let before = scrape(fleet);
    std::thread::sleep(Duration::from_millis(500));
    let continued = scrape(fleet).into_iter().map(|(series, value)| {
        let earlier = before.get(&series).filter(|_| series.contains("_total{"));
        let step = earlier.map_or(0, |earlier| value.saturating_sub(*earlier));
        json!({"series": series, "values": format!("{value}+{step}x20")})
    });
    evaluate(&Vec::from_iter(continued), &fleet.options.directory)
}

/// Returns the alerts that fire after 20 minutes of these series.
fn evaluate(series: &[Value], directory: &Path) -> Vec<String> {
    // promtool prints the alerts only if they differ from the expected ones.
    let query = json!({"expr": "ALERTS{alertstate='firing'}", "eval_time": "20m", "exp_samples": []});
    let test = json!({"interval": "1m", "input_series": series, "promql_expr_test": [query]});
    let file = directory.join("alerts-test.json");
    std::fs::write(&file, json!({"rule_files": [RULES], "tests": [test]}).to_string()).unwrap();
    let output = Command::new("promtool").args(["test", "rules"]).arg(file).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success() || printed.contains("got:"), "{printed}");
    let label = Regex::new(r#"\b(?:alertname|name|reason)="([^"]+)""#).unwrap();
    let describe =
        |alert| Vec::from_iter(label.captures_iter(alert).map(|found| found[1].to_owned())).join(" ");
    let mut alerts: Vec<String> = printed.split("__name__").skip(1).map(describe).collect();
    alerts.sort();
    alerts
}

#[test]
fn a_backend_without_its_egress_program_fires_an_alert() {
    let reason = Reason::NoEgressProgram;
    let labels =
        format!(r#"kind="XdpLoadBalancer",namespace="shop",name="web",reason="{reason}",state="Warning""#);
    let series = json!({"series": format!("sluice_problem{{{labels}}}"), "values": "1x20"});
    let firing = evaluate(&[series], tempfile::tempdir().unwrap().path());
    assert!(firing.contains(&format!("SluiceServiceDegraded web {reason}")), "{firing:?}");
}

#[test]
fn an_upgrade_that_does_not_finish_fires_an_alert() {
    let program = |instance: &str, version: &str, values: &str| json!({"series": format!(r#"sluice_build_info{{instance="{instance}",version="{version}"}}"#), "values": values});
    let is_stalled = |series: &[Value]| {
        evaluate(series, tempfile::tempdir().unwrap().path()).contains(&"SluiceUpgradeStalled".to_owned())
    };
    let operator = program("operator", "0.9.0", "1x20");
    assert!(is_stalled(&[operator.clone(), program("edge-1", "0.8.0", "1x20")]));

    let finished =
        [operator, program("edge-1", "0.8.0", "1x9 stale"), program("edge-1", "0.9.0", "_x10 1x10")];
    assert!(!is_stalled(&finished));
}

#[test]
fn an_outdated_agent_fires_an_alert() {
    let problem = r#"sluice_problem{kind="XdpNode",name="edge-1",reason="AgentOutdated",state="failed"}"#;
    let firing =
        evaluate(&[json!({"series": problem, "values": "1x20"})], tempfile::tempdir().unwrap().path());
    assert!(firing.contains(&"SluiceAgentOutdated edge-1".to_owned()), "{firing:?}");
}
