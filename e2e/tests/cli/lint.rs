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
  - {name: ssh, action: Drop, match: {protocols: [TCP], destinationPorts: [\"20-25\"]}}
  - {name: victim, action: Drop, match: {destinations: {cidrs: [198.51.100.0/24]}}}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: closed}
spec:
  interfaces: {names: [eth1]}
  defaultAction: Drop
  allowEstablished: false
  allowCluster: false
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

#[test]
fn an_empty_selection_of_countries_is_an_error() {
    let bench = Bench::new();
    bench.file("networks.csv", "192.0.2.0/24,NL\n");
    for (field, value) in [("countries", "[]"), ("countries", "null"), ("asns", "[]")] {
        let head = "apiVersion: sluice.dev/v1alpha1, kind: XdpAddressSet, metadata: {name: geo}";
        let set = format!("{{{head}, spec: {{files: [networks.csv], {field}: {value}}}}}");
        lint(&bench, &set, &[]).fails(1, &[&format!("spec.{field}: is empty: add a value")]);
    }
}

#[test]
fn a_set_that_takes_every_row_of_a_database_gets_a_warning() {
    let bench = Bench::new();
    let table = "start_ip,end_ip,country\n192.0.2.4,192.0.2.9,NL\n198.18.0.0,198.18.255.255,GB\n";
    let row =
        |number: u32| format!("2001:db8:{:x}::/48,{}\n", 2 * number, if number < 8000 { "BE" } else { "NL" });
    let sorted: String = (0..10_000).map(row).collect();
    let json =
        r#"{"network": "192.0.2.0/24", "country": "NL"} {"network": "198.18.0.0/16", "country": "GB"}"#;
    for (list, fields, is_warned) in [
        (table, "", true),
        (&sorted, "", true),
        (json, "", true),
        (json, "columns: [network]", true),
        ("192.0.2.0/24,64500,Example\n198.18.0.0/16,64501,Other", "", true),
        ("network,asn\n192.0.2.0/24,64500\n198.18.0.0/16,64501\n", "", true),
        ("198.18.0.0/16,NL\n", "", false),
        (table, "countries: [NL], asns: []", false),
        (table, "allRows: true", false),
        ("ip,country\n192.0.2.7,NL\n198.18.0.7,GB\n", "", false),
        ("192.0.2.0/24\t7\n198.18.0.0/16\t9\n", "", false),
    ] {
        bench.file("networks.csv", list);
        let head = "apiVersion: sluice.dev/v1alpha1, kind: XdpAddressSet, metadata: {name: geo}";
        let said =
            lint(&bench, &format!("{{{head}, spec: {{files: [networks.csv], {fields}}}}}"), &["-o", "json"]);
        let found = (said.code, said.out.contains("takes every row"));
        assert_eq!(found, (i32::from(is_warned), is_warned), "{list:.80} with {fields}: {said:?}");
    }
}
