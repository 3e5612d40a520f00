//! `kubectl sluice get counters`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::bail;
use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_proto::v1::{ListRequest, NamedCounter, NodeCounters};

use crate::args::{Connection, Counters, Output, PolicyName};
use crate::connect::{Operator, answer, connect};
use crate::output::{Head, print_line, print_structured, print_table, table, wide_table};

/// The entry of a node's statistics that holds the time of its totals, in Unix milliseconds of the node's clock.
pub const MEASURED_AT: &str = "measured_at_ms";

pub async fn run(connection: &Connection, args: &Counters) -> anyhow::Result<ExitCode> {
    let mut operator = connect(connection).await?;
    let mut name = String::new();
    if let Some(wanted) = &args.policy {
        check_name(&mut operator, wanted).await?;
        name.clone_from(&wanted.name);
    }

    let mut nodes = answer(operator.list_counters(ListRequest { name }).await)?.nodes;
    if let Some(wanted) = &args.policy {
        for node in &mut nodes {
            node.counters.retain(|counter| wanted.is(&counter.kind, &counter.namespace, &counter.policy));
        }
    }

    match args.output {
        Output::Json | Output::Yaml => {
            let nodes: Vec<Value> = nodes.iter().map(structured_node).collect();
            print_structured(&json!({"nodes": nodes}), args.output)?;
        }
        Output::Table | Output::Wide => print(&nodes, args.output == Output::Wide)?,
    }
    for node in silent_nodes(&mut operator).await.unwrap_or_default() {
        eprintln!("{node}: its agent is not connected, so its counters are out of date");
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the nodes whose agent has disconnected, or `None` if the caller cannot list nodes.
pub async fn silent_nodes(operator: &mut Operator) -> Option<Vec<String>> {
    let nodes = operator.list_nodes(ListRequest::default()).await.ok()?.into_inner().nodes;
    // A node without facts has never had an agent, and enforces nothing.
    let silent = nodes.into_iter().filter(|node| !node.connected && node.facts.is_some());
    Some(silent.map(|node| node.name).collect())
}

/// Fails if no policy has this name, because the caller would otherwise show an empty result.
pub async fn check_name(operator: &mut Operator, wanted: &PolicyName) -> anyhow::Result<()> {
    let request = ListRequest { name: wanted.name.clone() };
    let policies = answer(operator.list_policies(request).await)?.policies;
    if !policies.iter().any(|policy| wanted.is(&policy.kind, &policy.namespace, &policy.name)) {
        bail!("no policy is named \"{wanted}\": `kubectl sluice status` lists them");
    }
    Ok(())
}

fn print(nodes: &[NodeCounters], wide: bool) -> anyhow::Result<()> {
    let mut heads = vec![Head::Text("NODE")];
    if wide {
        heads.push(Head::Text("KIND"));
    }
    heads.extend([Head::Text("POLICY"), Head::Text("RULE"), Head::Text("VERDICT")]);
    heads.extend([Head::Number("PACKETS"), Head::Number("BYTES")]);
    let mut rows = if wide { wide_table(&heads) } else { table(&heads) };
    for node in nodes {
        for counter in &node.counters {
            let mut cells = vec![node.node.clone()];
            if wide {
                cells.push(counter.kind.clone());
            }
            cells.extend([policy(counter), counter.rule.clone(), counter.verdict.clone()]);
            cells.extend([counter.packets.to_string(), counter.bytes.to_string()]);
            rows.add_row(cells);
        }
    }

    if rows.row_count() == 0 {
        print_line("No counters.")?;
        return Ok(());
    }
    Ok(print_table(&rows)?)
}

fn policy(counter: &NamedCounter) -> String {
    let slash = if counter.namespace.is_empty() { "" } else { "/" };
    printable(&format!("{}{slash}{}", counter.namespace, counter.policy)).into_owned()
}

fn structured_node(node: &NodeCounters) -> Value {
    let counters: Vec<Value> = node.counters.iter().map(structured).collect();
    let stats: BTreeMap<_, _> = node.stats.iter().filter(|(name, _)| name.as_str() != MEASURED_AT).collect();
    json!({"node": node.node, "counters": counters, "stats": stats, "measuredAtMs": node.stats.get(MEASURED_AT)})
}

fn structured(counter: &NamedCounter) -> Value {
    json!({
        "kind": counter.kind, "namespace": counter.namespace, "policy": counter.policy, "rule": counter.rule,
        "verdict": counter.verdict, "packets": counter.packets, "bytes": counter.bytes,
    })
}
