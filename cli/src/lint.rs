//! `kubectl sluice lint`: warns about valid policies that are probably mistakes.

mod claims;
mod ineffective;
mod limits;
mod machines;

use std::net::IpAddr;
use std::process::ExitCode;

use serde::Serialize;
use sluice_crds::printable;
use sluice_lint::{Cluster, Warning, cluster_warning};
use sluice_problem::Reason;

use crate::args::{Lint, Output};
use crate::output::{Head, print_line, print_structured, print_table, table, wide_table};
use crate::policies::{self, Policies};

#[derive(Serialize)]
struct Report {
    warnings: Vec<Line>,
    /// These do not affect the exit code.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

#[derive(Serialize)]
struct Line {
    policy: String,
    /// `None` if the warning is about the whole object.
    rule: Option<String>,
    reason: &'static str,
    message: String,
}

pub fn run(args: &Lint) -> anyhow::Result<ExitCode> {
    let policies = policies::read(&args.policies)?;
    let mut report = Report { warnings: Vec::new(), notes: Vec::new() };

    for (policy, warning) in warnings(&policies, &args.node_address, !args.policies.no_kubernetes) {
        // Without the nodes' addresses, it is unknown whether they have the other family.
        if warning.reason == Reason::FamilyOpen && args.node_address.is_empty() {
            report.notes.push(printable(&format!("{policy}: {warning}")).into_owned());
        } else {
            let Warning { rule, reason, message } = warning;
            report.warnings.push(Line { policy, rule, reason: reason.name(), message });
        }
    }

    match args.output {
        Output::Json | Output::Yaml => print_structured(&report, args.output)?,
        Output::Table | Output::Wide => {
            print(&report, args.output)?;
            for note in &report.notes {
                eprintln!("note: {note}");
            }
        }
    }
    Ok(if report.warnings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns each warning with the name of its object.
pub fn warnings(
    policies: &Policies,
    node_addresses: &[IpAddr],
    is_kubernetes: bool,
) -> Vec<(String, Warning)> {
    let filters: Vec<_> = policies.filters.iter().collect();
    let by_filter = sluice_lint::lint_all(&filters, &policies.fleet.node_failsafe(), node_addresses);
    let cluster = Cluster { pods: policies.fleet.cluster_networks.clone(), ..Cluster::default() }
        .with_sets(policies.sets.iter());
    let mut warnings = Vec::new();
    for (filter, mut of_filter) in filters.iter().zip(by_filter) {
        if is_kubernetes {
            of_filter.extend(cluster_warning(filter, &sluice_lint::before(filter, &filters), &cluster));
        }
        warnings.extend(of_filter.into_iter().map(|warning| (filter.object.name.clone(), warning)));
    }
    warnings.extend(machines::warnings(policies, node_addresses));
    warnings.extend(policies.warnings.iter().cloned());
    warnings.extend(limits::warnings(policies));
    warnings.extend(claims::warnings(policies));
    warnings.extend(ineffective::warnings(policies));
    warnings
}

fn print(report: &Report, output: Output) -> std::io::Result<()> {
    if report.warnings.is_empty() {
        return print_line("no warnings");
    }
    let heads = [Head::Text("POLICY"), Head::Text("RULE"), Head::Text("REASON"), Head::Text("MESSAGE")];
    let mut rows = if output == Output::Wide { wide_table(&heads) } else { table(&heads) };
    for line in &report.warnings {
        rows.add_row(
            [&line.policy, line.rule.as_deref().unwrap_or("-"), line.reason, &line.message].map(printable),
        );
    }
    print_table(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::PolicyFiles;

    /// Lints objects, given as kind and spec. Returns the error, or the reasons of the warnings.
    fn lint(objects: &[(&str, &str)]) -> String {
        let place = tempfile::tempdir().unwrap();
        let object = |(number, (kind, spec)): (usize, &(&str, &str))| {
            format!(
                "---\n{{apiVersion: sluice.dev/v1alpha1, kind: {kind}, metadata: {{name: o{number}}}, spec: {{{spec}}}}}\n"
            )
        };
        let file = place.path().join("a.yaml");
        std::fs::write(&file, objects.iter().enumerate().map(object).collect::<String>()).unwrap();
        match policies::read(&PolicyFiles {
            files: vec![file],
            recursive: false,
            fleet: None,
            fetch: false,
            no_kubernetes: false,
        }) {
            Ok(policies) => {
                warnings(&policies, &[], true).iter().map(|(_, warning)| warning.reason.name()).collect()
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_file_may_hold_only_a_bgp_peer() {
        assert_eq!(lint(&[("XdpBgpPeer", "address: 192.0.2.1, asn: 64512, localAsn: 64513")]), "");
    }

    #[test]
    fn a_protection_gets_the_checks_of_a_filter() {
        let misspelt = [
            ("XdpAddressSet", ""),
            ("XdpProtection", "interfaces: {names: [eth0]}, neverDrop: {sets: [o00]}"),
        ];
        assert!(
            lint(&misspelt)
                .starts_with("XdpProtection/o1: spec.neverDrop.sets[0]: there is no XdpAddressSet")
        );
        assert_eq!(lint(&[("XdpProtection", "interfaces: {names: ['eth*']}")]), "PatternInNames");
        let mut full = vec![("XdpFilter", "interfaces: {names: [eth0]}"); sluice_compile::MAX_FILTERS];
        full.push(("XdpProtection", "interfaces: {names: [eth0]}"));
        assert_eq!(lint(&full), "");
        full.push(full[0]);
        assert_eq!(lint(&full), "ExceedsLimit");
    }

    #[test]
    fn filters_are_judged_together_if_they_share_a_node_and_an_interface() {
        let web = "priority: 1, nodeSelector: {matchLabels: {role: web}}, interfaces: {names: [eth0]}, \
                   rules: [{name: web, action: Pass, match: {destinationPorts: [443]}}]";
        for (selection, expected) in [
            ("interfaces: {names: [eth0, eth1]}", "ShadowedByFilter"),
            ("interfaces: {patterns: ['eth*']}", "ShadowedByFilter"),
            ("interfaces: {defaultRoute: true}", "ShadowedByFilter"),
            ("interfaces: {names: [eth1]}", ""),
            ("interfaces: {names: [eth0]}, nodeSelector: {matchLabels: {role: mail}}", ""),
        ] {
            let ban = format!(
                "{selection}, rules: [{{name: ban, action: Drop, match: {{sources: {{cidrs: [192.0.2.7]}}}}}}]"
            );
            assert_eq!(lint(&[("XdpFilter", web), ("XdpFilter", &ban)]), expected, "{selection}");
        }
    }

    #[test]
    fn two_load_balancers_cannot_have_one_port() {
        let spec = "interfaces: {names: [eth0]}, addresses: [203.0.113.7], ports: [{name: http, protocol: TCP, port: 80}], \
                    backends: {static: [{address: 192.0.2.11}]}";
        assert_eq!(lint(&[("XdpLoadBalancer", spec)]), "");
        assert_eq!(lint(&[("XdpLoadBalancer", spec); 2]), "AddressRejected");
    }

    #[test]
    fn overlapping_pools_and_ineffective_capacities_get_warnings() {
        let pools =
            |other| lint(&[("XdpAddressPool", "addresses: [203.0.113.0/28]"), ("XdpAddressPool", other)]);
        assert_eq!(
            ["addresses: [203.0.113.8/29]", "addresses: [203.0.113.16/29]"].map(pools),
            ["AddressRejected", ""]
        );
        for (service, expected) in [
            ("port: 80", ""),
            ("port: 22", "ShadowedByFailsafe"),
            ("port: 80, cidrs: [192.0.2.0/24]", "NeverMatches"),
        ] {
            let spec = format!(
                "interfaces: {{names: [eth0]}}, targets: {{cidrs: [203.0.113.0/24]}}, \
                 services: [{{protocol: TCP, {service}, capacity: {{newFlowsPerSecond: 100}}}}]"
            );
            assert_eq!(lint(&[("XdpProtection", &spec)]), expected);
        }
    }
}
