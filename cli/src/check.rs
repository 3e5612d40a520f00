//! `kubectl sluice check`.

mod admission;
mod cluster;
mod facts;
mod first_attach;
mod installation;
mod network;
mod outcome;
mod storage;
#[cfg(test)]
mod tests;
mod traffic;

use std::process::ExitCode;

use anyhow::Context;
use comfy_table::Cell;
use serde_json::json;

use self::facts::Facts;
use self::outcome::{Outcome, Verdict};
use crate::args::{Check, Connection, Output};
use crate::connect::cluster_client;
use crate::output::{Head, Tone, escape_controls, print_line, print_structured, print_table, table, toned};

pub async fn run(connection: &Connection, args: &Check) -> anyhow::Result<ExitCode> {
    if args.traffic {
        return traffic::run(connection, args).await;
    }
    let client = cluster_client(connection).await.context("check needs a Kubernetes cluster")?;
    let facts = Facts::read(&client, &connection.namespace).await?;
    let mut outcomes = evaluate(&facts);
    outcomes.push(Outcome::of("agent-pod", admission::agent_pod(&client, &facts).await));
    outcomes.push(Outcome::of("operator-pod", admission::operator_pod(&client, &facts).await));
    outcomes.extend(installation::check(connection, &facts).await);
    match args.output {
        Output::Json | Output::Yaml => print_structured(&json!({"checks": outcomes}), args.output)?,
        Output::Table | Output::Wide => print(&outcomes)?,
    }
    Ok(if outcomes.iter().any(Outcome::fails_command) { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn evaluate(facts: &Facts) -> Vec<Outcome> {
    type Checker = fn(&Facts) -> outcome::CheckResult;
    let checks: [(_, Checker); 13] = [
        ("kubernetes", cluster::kubernetes),
        ("kernels", cluster::kernels),
        ("cni", network::cni),
        ("service-proxy", network::service_proxy),
        ("cilium-xdp", network::cilium_xdp),
        ("calico-xdp", network::calico_xdp),
        ("strict-arp", network::strict_arp),
        ("other-load-balancers", network::other_load_balancers),
        ("exclusion-label", cluster::exclusion_label),
        ("storage", storage::storage),
        ("pod-security", cluster::pod_security),
        ("architecture", cluster::architecture),
        ("bpffs", cluster::bpffs),
    ];
    checks.into_iter().map(|(name, check)| Outcome::of(name, check(facts))).collect()
}

fn print(outcomes: &[Outcome]) -> anyhow::Result<()> {
    let mut rows = table(&[Head::Text("CHECK"), Head::Text("RESULT"), Head::Text("DETAIL")]);
    for Outcome { name, result, message, .. } in outcomes {
        let tone = match result {
            Verdict::Passed => Tone::Good,
            Verdict::Warning | Verdict::Unknown => Tone::Doubtful,
            Verdict::Failed => Tone::Bad,
        };
        rows.add_row([
            Cell::new(name),
            toned(format!("{result:?}"), tone),
            Cell::new(escape_controls(message)),
        ]);
    }
    print_table(&rows)?;
    // The fixes follow the table, so that no command in them is wrapped.
    for Outcome { name, fix, .. } in outcomes {
        if let Some(fix) = fix {
            print_line(format_args!("\n{name}: {fix}"))?;
        }
    }
    Ok(())
}
