//! The arguments of `nodes`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::output::Output;

const NODES_HELP: &str = "Examples:
  kubectl sluice nodes
  kubectl sluice nodes -o wide                    (adds epoch, plan, MTU, speed, queues and NIC drops)
  kubectl sluice nodes -o json | jq '.nodes[].nics[] | {name, driver, xdpMode, xdpFeatures}'
  kubectl sluice nodes edge-1                     (diagnoses the node's NICs)
  kubectl sluice nodes edge-1 -o json | jq '.findings[] | select(.severity == \"Warning\")'

XDP is native (in the driver), generic (in the network stack, slower), - (nothing attached) or foreign program.";

#[derive(Clone, Debug, Args)]
#[command(after_help = NODES_HELP)]
pub struct Nodes {
    /// Show this node's links, errors, queues, offloads and SR-IOV functions, with a fix for each problem
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub node: Option<String>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}
