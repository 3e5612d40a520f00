//! Checks the alerts and the dashboard against the documented table of metrics.
//!
//! Another test checks that table against the programs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{find, render};

const PAGE: &str = include_str!("../../../docs/reference/metrics.md");

/// Returns the documented labels of each metric, without the target labels that Prometheus adds.
fn documented() -> BTreeMap<String, BTreeSet<String>> {
    let mut table: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut above = BTreeSet::new();
    for line in PAGE.lines().filter(|line| line.starts_with("| `sluice_")) {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let labels = if cells[3] == "the same" { above } else { words(cells[3]) };
        table.insert(cells[1].trim_matches('`').to_owned(), labels.clone());
        above = labels;
    }
    table
}

fn words(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

const TARGET_LABELS: [&str; 3] = ["instance", "pod", "namespace"];

fn alerts(objects: &[Value]) -> Vec<&Value> {
    let groups = find(objects, "PrometheusRule", "sluice")["spec"]["groups"].as_array().unwrap();
    groups.iter().flat_map(|group| group["rules"].as_array().unwrap()).collect()
}

/// Returns each metric in an expression, with the labels that it matches on.
fn series(expression: &str) -> Vec<(String, BTreeSet<String>)> {
    let mut found = Vec::new();
    let mut rest = expression;
    while let Some(at) = rest.find("sluice_") {
        let end = rest[at..].find(|c: char| !c.is_ascii_alphanumeric() && c != '_').map(|end| at + end);
        let (name, behind) = rest.split_at(end.unwrap_or(rest.len()));
        let matchers =
            behind.strip_prefix('{').and_then(|behind| behind.split_once('}')).map(|(within, _)| within);
        let labels =
            matchers.unwrap_or_default().split(',').filter_map(|matcher| matcher.split_once(['=', '!']));
        found.push((name[at..].to_owned(), labels.map(|(label, _)| label.trim().to_owned()).collect()));
        rest = behind;
    }
    found
}

/// The labels that an expression groups by.
fn groups(expression: &str) -> BTreeSet<String> {
    let clauses = expression.split(" by (").skip(1).filter_map(|rest| rest.split_once(')'));
    clauses.flat_map(|(labels, _)| words(labels)).collect()
}

/// A misspelled metric or label would leave an alert silent or a panel empty.
fn assert_uses_documented_metrics(place: &str, expression: &str) {
    let table = documented();
    // Each alternative has its own grouping.
    let alternatives = expression.split(" or on (protection) ");
    let used = Vec::from_iter(
        alternatives.flat_map(|one| series(one).into_iter().map(|found| (found, groups(one)))),
    );
    assert!(!used.is_empty(), "{place}: {expression}");
    for ((name, labels), groups) in used {
        let known =
            table.get(&name).unwrap_or_else(|| panic!("{place}: {name} is not in docs/reference/metrics.md"));
        let asked = labels.union(&groups).cloned().collect::<BTreeSet<_>>();
        let odd: Vec<_> =
            asked.difference(known).filter(|label| !TARGET_LABELS.contains(&label.as_str())).collect();
        assert!(odd.is_empty(), "{place}: {name} has no {odd:?}");
    }
    for (open, close) in [('(', ')'), ('{', '}'), ('[', ']')] {
        assert_eq!(
            expression.matches(open).count(),
            expression.matches(close).count(),
            "{place}: {expression}"
        );
    }
}

#[test]
fn alerts_use_documented_metrics() {
    let objects = render(&["prometheusRule.enabled=true"]).unwrap();
    let alerts = alerts(&objects);
    assert!(alerts.len() > 10, "{alerts:?}");
    let mut names = BTreeSet::new();
    for alert in alerts {
        let name = alert["alert"].as_str().unwrap();
        assert!(name.starts_with("Sluice") && names.insert(name), "{name}");
        assert_uses_documented_metrics(name, alert["expr"].as_str().unwrap());
        let severity = alert["labels"]["severity"].as_str().unwrap();
        assert!(["critical", "warning", "info"].contains(&severity), "{name}");
        for annotation in ["summary", "description"] {
            assert!(alert["annotations"][annotation].is_string(), "{name} has no {annotation}");
        }
    }
}

#[test]
fn every_alert_links_to_its_runbook() {
    let runbooks = include_str!("../../../docs/operations/alerts.md");
    let headings: Vec<&str> = runbooks.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let hosted = "https://docs.example/alerts.html";
    for (value, page) in [("", "docs/operations/alerts.md"), (hosted, hosted)] {
        let url = format!("prometheusRule.runbookUrl={value:?}");
        let objects = render(&["prometheusRule.enabled=true", &url]).unwrap();
        let mut names = Vec::new();
        for alert in alerts(&objects) {
            let name = alert["alert"].as_str().unwrap();
            assert_eq!(alert["annotations"]["runbook_url"], format!("{page}#{}", name.to_lowercase()));
            names.push(name);
        }
        assert_eq!(names, headings, "the runbooks follow the alerts, in their order");
    }
}

#[test]
fn the_dashboard_uses_documented_metrics() {
    let objects = render(&["dashboard.enabled=true"]).unwrap();
    let json = find(&objects, "ConfigMap", "sluice-dashboard")["data"]["sluice.json"].as_str().unwrap();
    let dashboard: Value = serde_json::from_str(json).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let shown: Vec<_> = panels.iter().filter(|panel| panel["type"] != "row").collect();
    assert!(shown.len() > 15);
    for panel in shown {
        for target in panel["targets"].as_array().unwrap() {
            assert_uses_documented_metrics(
                panel["title"].as_str().unwrap(),
                target["expr"].as_str().unwrap(),
            );
        }
    }
    let ids: BTreeSet<u64> = panels.iter().map(|panel| panel["id"].as_u64().unwrap()).collect();
    assert_eq!(ids.len(), panels.len(), "Grafana needs unique panel ids");
}

#[test]
fn pod_monitor_and_service_monitor_are_mutually_exclusive() {
    let error =
        format!("{:#}", render(&["podMonitor.enabled=true", "serviceMonitor.enabled=true"]).unwrap_err());
    assert!(error.contains("podMonitor.enabled and serviceMonitor.enabled"), "{error}");
}

fn panels() -> Vec<Value> {
    let json = include_str!("../../../charts/sluice/files/monitoring/dashboard.json");
    let dashboard: Value = serde_json::from_str(json).unwrap();
    dashboard["panels"].as_array().unwrap().clone()
}

/// Metrics that have no series until a policy exists, a packet matches or something fails.
const OFTEN_ABSENT: [&str; 12] = [
    "sluice_problem",
    "sluice_ready",
    "sluice_pool_",
    "sluice_agent_vip_",
    "sluice_agent_bgp_",
    "sluice_mitigations",
    "sluice_protection_",
    "sluice_policy_",
    "sluice_rule_",
    "sluice_agent_rule_",
    "sluice_agent_data_plane_",
    "sluice_xdp_exceptions_",
];

#[test]
fn no_panel_is_empty_on_a_healthy_fleet() {
    for panel in panels() {
        for target in panel["targets"].as_array().into_iter().flatten() {
            let expression = target["expr"].as_str().unwrap();
            let may_be_empty =
                expression.contains("==") || OFTEN_ABSENT.iter().any(|prefix| expression.contains(*prefix));
            assert!(!may_be_empty || expression.contains("vector(0)"), "{}: {expression}", panel["title"]);
        }
    }
}

/// Grafana's default thresholds turn every value from 80 upwards red, such as a node count.
#[test]
fn stat_panels_set_their_own_thresholds() {
    for panel in panels().iter().filter(|panel| panel["type"] == "stat") {
        assert!(panel["fieldConfig"]["defaults"]["thresholds"]["steps"].is_array(), "{}", panel["title"]);
    }
}
