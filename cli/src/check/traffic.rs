//! `kubectl sluice check --traffic`. The operator runs the check, and this module prints its findings.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use anyhow::Context;
use comfy_table::Cell;
use serde_json::{Value, json};
use sluice_proto::v1::traffic_finding::Verdict;
use sluice_proto::v1::{CheckEndpoint, CheckTrafficRequest, TrafficFinding};

use super::outcome::abbreviated_list;
use crate::args::{Check, Connection, Output};
use crate::connect::{answer, connect, refusal};
use crate::output::{Head, Tone, escape_controls, print_line, print_structured, print_table, table, toned};

pub async fn run(connection: &Connection, args: &Check) -> anyhow::Result<ExitCode> {
    let request = CheckTrafficRequest { nodes: args.nodes.clone(), port: args.port.into() };
    let mut operator = connect(connection).await?;
    let mut stream = answer(operator.check_traffic(request).await)?;
    eprintln!("sending test packets between the nodes, for at most two minutes");
    let mut findings = Vec::new();
    while let Some(finding) =
        stream.message().await.map_err(|status| refusal(&status)).context("the check ended early")?
    {
        findings.push(finding);
    }
    findings.sort_by(|a, b| a.node.cmp(&b.node));
    match args.output {
        Output::Json | Output::Yaml => {
            let checks = Vec::from_iter(findings.iter().map(structured));
            print_structured(
                &json!({"version": env!("CARGO_PKG_VERSION"), "port": args.port, "checks": checks}),
                args.output,
            )?;
        }
        Output::Table | Output::Wide => {
            print_rows(&findings, matches!(args.output, Output::Wide))?;
            print_fixes(&findings)?;
        }
    }
    let has_problem =
        findings.iter().any(|finding| matches!(finding.verdict(), Verdict::Failed | Verdict::Unknown));
    Ok(if has_problem { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Returns the endpoint's address without its prefix length.
fn address(endpoint: &CheckEndpoint) -> &str {
    endpoint.address.split('/').next().unwrap_or_default()
}

/// Omits the fields without a value.
fn structured(finding: &TrafficFinding) -> Value {
    let endpoint = finding.endpoint.clone().unwrap_or_default();
    let mut check = json!({
        "name": finding.check, "result": format!("{:?}", finding.verdict()), "message": finding.message, "fix": finding.fix,
        "node": finding.node, "peer": finding.peer, "kernel": finding.kernel, "agentVersion": finding.agent_version,
        "address": address(&endpoint), "interface": endpoint.interface, "driver": endpoint.driver, "xdpMode": endpoint.xdp_mode,
        "mtu": endpoint.mtu,
    });
    if let Some(fields) = check.as_object_mut() {
        fields.retain(|_, value| *value != "" && *value != 0);
    }
    check
}

fn print_rows(findings: &[TrafficFinding], is_wide: bool) -> anyhow::Result<()> {
    let mut heads = Vec::from(["NODE", "ADDRESS"].map(Head::Text));
    if is_wide {
        heads.extend(["INTERFACE", "DRIVER", "MODE", "KERNEL"].map(Head::Text));
    }
    heads.extend(["CHECK", "RESULT", "DETAIL"].map(Head::Text));

    let mut rows = table(&heads);
    for finding in findings {
        let endpoint = finding.endpoint.clone().unwrap_or_default();
        let mut cells = vec![cell(&finding.node), cell(address(&endpoint))];
        if is_wide {
            cells.extend([
                cell(&endpoint.interface),
                cell(&endpoint.driver),
                cell(&endpoint.xdp_mode),
                cell(&finding.kernel),
            ]);
        }
        let result = match finding.verdict() {
            Verdict::Passed => toned("Passed", Tone::Good),
            Verdict::Failed => toned("Failed", Tone::Bad),
            Verdict::Unknown => toned("Unknown", Tone::Doubtful),
            Verdict::Skipped => cell("Skipped"),
        };
        cells.extend([cell(&finding.check), result, cell(&finding.message)]);
        rows.add_row(cells);
    }
    Ok(print_table(&rows)?)
}

/// Shows an empty text as a dash.
fn cell(text: &str) -> Cell {
    let text = if text.is_empty() { "-" } else { text };
    Cell::new(escape_controls(text))
}

/// Prints each fix once, with the nodes that need it.
fn print_fixes(findings: &[TrafficFinding]) -> anyhow::Result<()> {
    let mut fixes = BTreeMap::<_, BTreeSet<String>>::new();
    for finding in findings.iter().filter(|finding| !finding.fix.is_empty()) {
        fixes.entry((&finding.check, &finding.fix)).or_default().insert(finding.node.clone());
    }
    for ((check, fix), nodes) in fixes {
        let nodes = abbreviated_list(&Vec::from_iter(nodes));
        let line =
            if nodes.is_empty() { format!("{check}: {fix}") } else { format!("{check} on {nodes}: {fix}") };
        print_line(format_args!("\n{}", escape_controls(&line)))?;
    }
    Ok(())
}
