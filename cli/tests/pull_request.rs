//! Tests `lint` and `test` as a CI job runs them, without a cluster or a network.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::process::Command;

use serde_json::{Value, json};

/// Runs the CLI beside these files. Returns its success and both output streams.
fn run(arguments: &str, files: &[(&str, &str)]) -> (bool, String) {
    let directory = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, text)| std::fs::write(directory.path().join(name), text).unwrap());
    let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-sluice"));
    let output = command.args(arguments.split(' ')).current_dir(&directory).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Returns a filter with these rules, which drops all other TCP packets to port 23, and three sets that need a feed.
fn policies(rules: &[(&str, Value)]) -> String {
    let object = |kind: &str, name: &str, spec: Value| json!({"apiVersion": "sluice.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    let last = ("Drop", json!({"protocols": ["TCP"], "destinationPorts": ["23-24"]}));
    let rules = rules.iter().chain([&last]).enumerate();
    let rules = rules
        .map(|(at, (action, matches))| json!({"name": format!("r{at}"), "action": action, "match": matches}));
    let feeds = json!([{"url": "https://lists.example/drop.txt"}]);
    json!([
        object("XdpAddressSet", "a", json!({"feeds": feeds})),
        object("XdpAddressSet", "b", json!({"feeds": feeds, "except": ["192.0.2.0/24"]})),
        object("XdpAddressSet", "outer", json!({"sets": ["a"]})),
        object(
            "XdpFilter",
            "edge",
            json!({"interfaces": {"names": ["eth0"]}, "rules": Vec::from_iter(rules)})
        ),
    ])
    .to_string()
}

#[test]
fn an_unfetched_feed_fails_only_a_test_whose_verdict_depends_on_it() {
    let from = |set: &str| json!({"sources": {"sets": [set]}});
    let between = json!({"sources": {"sets": ["a"]}, "destinations": {"sets": ["b"]}});
    let test = "tests: [{name: telnet, packet: ip src=192.0.2.1 dst=203.0.113.1 / tcp dport=23, expect: {verdict: Drop}}]";
    for (rules, depends) in [
        (vec![], false),
        (vec![("Drop", from("a"))], false),
        (vec![("Pass", from("b"))], false),
        (vec![("Pass", from("a"))], true),
        (vec![("Pass", from("outer"))], true),
        (vec![("Pass", between)], true),
    ] {
        let files = [("p.yaml", &*policies(&rules)), ("t.yaml", test)];
        let (is_clean, printed) = run("lint -f p.yaml", &files);
        assert!(is_clean && printed.contains("drop.txt counts as empty"), "{rules:?}: {printed}");
        let (has_passed, printed) = run("test -f p.yaml t.yaml", &files);
        assert_eq!(
            (!has_passed, printed.contains("the verdict depends on")),
            (depends, depends),
            "{rules:?}: {printed}"
        );
    }
}

#[test]
fn the_fleet_configuration_is_read_from_helm_values_and_the_rendered_chart() {
    let fleet = json!({"failsafe": {"ports": [{"port": 23, "protocol": 6}]}});
    let values = json!({"image": {"tag": "1"}, "fleet": fleet});
    let rendered = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "data": {"fleet.yaml": fleet.to_string()},
        "metadata": {"name": "sluice-fleet"},
    });
    for (flags, document, has_port) in [
        ("p.yaml --fleet v.yaml", &fleet, true),
        ("p.yaml --fleet v.yaml", &values, true),
        ("p.yaml --fleet v.yaml", &json!({"image": {"tag": "1"}}), false),
        ("p.yaml --fleet v.yaml", &json!({"sluice": values}), true),
        ("p.yaml --fleet v.yaml", &json!({"spec": {"values": values}}), true),
        ("p.yaml --fleet v.yaml", &json!({"spec": {"source": {"helm": {"valuesObject": values}}}}), true),
        ("p.yaml --fleet v.yaml", &rendered, true),
        ("p.yaml -f v.yaml", &rendered, true),
        (".", &rendered, true),
    ] {
        let stage = if has_port { "Failsafe" } else { "Filter" };
        let test = format!(
            "tests: [{{name: a, packet: ip dst=192.0.2.1 / tcp dport=23, nodeAddresses: [192.0.2.1], expect: {{stage: {stage}}}}}]"
        );
        let files = [("p.yaml", &*policies(&[])), ("v.yaml", &document.to_string()), ("tests", &test)];
        let (has_passed, printed) = run(&format!("test tests -f {flags}"), &files);
        assert!(has_passed, "{flags}, {document}: {printed}");
    }
}

#[test]
fn an_error_in_helm_values_has_its_line() {
    for field in ["adminNetwork: []", "adminNetworks: [192.0.2.1/24]", "failsafe: {burst: many}", "a: b: c"] {
        let values = format!("image: {{}}\nfleet:\n  feedTargets:\n  {field}\n");
        let (is_clean, printed) =
            run("lint -f p.yaml --fleet v.yaml", &[("p.yaml", &policies(&[])), ("v.yaml", &values)]);
        assert!(!is_clean && printed.contains("v.yaml:4:"), "{printed}");
    }
}

#[test]
fn a_manifest_without_values_is_rejected() {
    let files = [("p.yaml", &*policies(&[])), ("v.yaml", "{kind: HelmRelease, spec: {valuesFrom: []}}")];
    let (is_clean, printed) = run("lint -f p.yaml --fleet v.yaml", &files);
    assert!(!is_clean && printed.contains("pass the values file"), "{printed}");
}
