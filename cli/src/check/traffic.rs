//! `kubectl sluice check --traffic`. The operator runs the check, and this module prints its findings.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use anyhow::Context;
use comfy_table::Cell;
use serde_json::{Value, json};
use sluice_proto::v1::traffic_finding::Verdict;
use sluice_proto::v1::{CheckEndpoint, CheckTrafficRequest, TrafficFinding};

use super::outcome::some_of;
use crate::args::{Check, Connection, Output};
use crate::connect::{answer, connect, refusal};
use crate::output::{Head, Tone, for_terminal, print_line, print_structured, print_table, table, toned};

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
    let places = &["NODE", "ADDRESS", "INTERFACE", "DRIVER", "MODE", "KERNEL"][..if is_wide { 6 } else { 2 }];
    let mut rows =
        table(&Vec::from_iter(places.iter().copied().chain(["CHECK", "RESULT", "DETAIL"]).map(Head::Text)));
    let cell = |text: &str| Cell::new(for_terminal(if text.is_empty() { "-" } else { text }, false));
    for finding in findings {
        let at = finding.endpoint.clone().unwrap_or_default();
        let place =
            [finding.node.as_str(), address(&at), &at.interface, &at.driver, &at.xdp_mode, &finding.kernel];
        let result = match finding.verdict() {
            Verdict::Passed => toned("Passed", Tone::Good),
            Verdict::Failed => toned("Failed", Tone::Bad),
            Verdict::Unknown => toned("Unknown", Tone::Doubtful),
            Verdict::Skipped => cell("Skipped"),
        };
        let cells = place.into_iter().take(places.len()).map(cell);
        rows.add_row(Vec::from_iter(cells.chain([cell(&finding.check), result, cell(&finding.message)])));
    }
    Ok(print_table(&rows)?)
}

/// Prints each fix once, with the nodes that need it.
fn print_fixes(findings: &[TrafficFinding]) -> anyhow::Result<()> {
    let mut fixes = BTreeMap::<_, BTreeSet<String>>::new();
    for finding in findings.iter().filter(|finding| !finding.fix.is_empty()) {
        fixes.entry((&finding.check, &finding.fix)).or_default().insert(finding.node.clone());
    }
    for ((check, fix), nodes) in fixes {
        let nodes = some_of(&Vec::from_iter(nodes));
        let on = if nodes.is_empty() { "" } else { " on " };
        print_line(format_args!("\n{}", for_terminal(&format!("{check}{on}{nodes}: {fix}"), false)))?;
    }
    Ok(())
}
