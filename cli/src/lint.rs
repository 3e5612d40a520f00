//! `kubectl sluice lint`: what is valid and yet hardly meant.

mod limits;

use std::process::ExitCode;

use serde::Serialize;
use sluice_crds::printable;
use sluice_lint::{Cluster, Warning, cluster_warning};

use crate::args::{Lint, Output};
use crate::output::{Head, print_line, print_structured, print_table, table, wide_table};
use crate::policies;

#[derive(Serialize)]
struct Report {
    warnings: Vec<Line>,
}

#[derive(Serialize)]
struct Line {
    policy: String,
    /// Null: the filter as a whole.
    rule: Option<String>,
    reason: &'static str,
    message: String,
}

pub fn run(args: &Lint) -> anyhow::Result<ExitCode> {
    let policies = policies::read(&args.policies)?;
    let filters: Vec<_> = policies.filters.iter().collect();
    let found = sluice_lint::lint_all(&filters, &policies.fleet.failsafe, &args.node_address);
    let cluster = Cluster { pods: policies.fleet.cluster_networks.clone(), ..Cluster::default() };
    let lines = filters.iter().zip(found).flat_map(|(filter, mut warnings)| {
        if !args.no_kubernetes {
            warnings.extend(cluster_warning(filter, &sluice_lint::before(filter, &filters), &cluster));
        }
        warnings.into_iter().map(|warning| (filter.object.name.clone(), warning))
    });
    let lines = lines.chain(policies.warnings.iter().cloned()).chain(limits::warnings(&policies));
    let line =
        |(policy, Warning { rule, reason, message })| Line { policy, rule, reason: reason.as_str(), message };
    let report = Report { warnings: lines.map(line).collect() };
    match args.output {
        Output::Json | Output::Yaml => print_structured(&report, args.output)?,
        Output::Table | Output::Wide => print(&report, args.output)?,
    }
    Ok(if report.warnings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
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
