//! Tests the named warnings of `kubectl sluice lint` and its exit code for CI pipelines.

use super::run::{CliOutput, cli};
use super::simulate::Bench;

const SHADOWED: &str = "
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: edge}
spec:
  interfaces: {names: [eth0]}
  rules:
  - {name: net, action: Drop, match: {sources: {cidrs: [192.0.2.0/24]}}}
  - {name: host, action: Pass, match: {sources: {cidrs: [192.0.2.7/32]}}}
  - {name: ssh, action: Drop, match: {protocols: [TCP], destinationPorts: [\"22\"]}}
  - {name: victim, action: Drop, match: {destinations: {cidrs: [198.51.100.0/24]}}}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: closed}
spec:
  interfaces: {names: [eth1]}
  defaultAction: Drop
";

fn lint(bench: &Bench, text: &str, flags: &[&str]) -> CliOutput {
    let file = bench.file("lint.yaml", text);
    CliOutput::of(cli().args(["lint", "-f"]).arg(file).args(flags))
}

#[test]
fn warnings_name_their_rules_and_set_the_exit_code() {
    let bench = Bench::new();
    let said = lint(&bench, SHADOWED, &["-o", "json", "--node-address", "198.51.100.1"]);
    assert_eq!(said.code, 1, "{said:?}");
    let found: serde_json::Value = serde_json::from_str(&said.out).unwrap();
    let found: Vec<String> = found["warnings"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| format!("{} {} {}", one["policy"], one["rule"], one["reason"]).replace('"', ""))
        .collect();
    assert_eq!(
        found,
        [
            "edge host Shadowed",
            "edge ssh ShadowedByFailsafe",
            "edge victim ShadowedByFailsafe",
            "closed null AllowListIncomplete",
            "closed null ClusterTrafficDropped"
        ]
    );
    assert!(said.out.contains("shadowed by net"), "{said:?}");
    assert!(!lint(&bench, SHADOWED, &["--no-kubernetes"]).out.contains("ClusterTrafficDropped"));
    let table = lint(&bench, SHADOWED, &["-o", "wide"]).out;
    assert!(table.starts_with("POLICY  RULE  REASON"), "{table}");
    assert!(!table.contains("victim"), "the warning needs --node-address: {table}");

    let clean = SHADOWED.split("  - {name: host").next().unwrap();
    let said = lint(&bench, clean, &[]);
    assert_eq!((said.code, said.out.as_str()), (0, "no warnings\n"), "{said:?}");
    lint(&bench, "kind: XdpFilter\nspec: [", &[]).fails(1, &["lint.yaml"]);
    lint(&bench, SHADOWED, &["-o", "xml"]).fails(2, &["possible values"]);
}
