//! `kubectl sluice nodes`.

mod describe;
pub mod findings;
mod json;
mod list;
pub mod ports;

use std::process::ExitCode;

use anyhow::Context;
use serde_json::{Value, json};
use sluice_crds::printable;
use sluice_proto::v1::{ListRequest, NodeStatus};

use crate::args::{Connection, Nodes, Output};
use crate::connect::{answer, connect};
use crate::output::{print_line, print_structured};

pub async fn run(connection: &Connection, args: &Nodes) -> anyhow::Result<ExitCode> {
    let mut operator = connect(connection).await?;
    let request = ListRequest { name: args.node.clone().unwrap_or_default() };
    let nodes = answer(operator.list_nodes(request).await)?.nodes;
    match &args.node {
        None => print_all(&nodes, args.output)?,
        Some(name) => {
            let node = nodes.iter().find(|node| node.name == *name).with_context(|| {
                format!("node \"{}\" is unknown: `kubectl sluice nodes` lists the nodes", printable(name))
            })?;
            print_diagnosis(node, args.output)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print_all(nodes: &[NodeStatus], output: Output) -> anyhow::Result<()> {
    match output {
        Output::Json | Output::Yaml => {
            let nodes: Vec<Value> = nodes.iter().map(json::summary).collect();
            print_structured(&json!({"nodes": nodes}), output)
        }
        Output::Table | Output::Wide => list::print(nodes, output == Output::Wide),
    }
}

fn print_diagnosis(node: &NodeStatus, output: Output) -> anyhow::Result<()> {
    let findings = findings::diagnose(node, jiff::Timestamp::now().as_millisecond());
    match output {
        Output::Json | Output::Yaml => {
            let mut value = json::diagnosis(node, &findings);
            value["openPorts"] = ports::structured(&node.open_ports);
            print_structured(&value, output)
        }
        Output::Table | Output::Wide => {
            for line in describe::lines(node, &findings) {
                print_line(line)?;
            }
            Ok(ports::print(&node.open_ports)?)
        }
    }
}
