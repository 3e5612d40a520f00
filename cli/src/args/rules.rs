//! The arguments of `rules`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::output::Output;

const HELP: &str = "Examples:
  kubectl sluice rules
  kubectl sluice rules edge-1 -o wide             (names every item of long lists)
  kubectl sluice rules edge-1 -o json | jq '.policies[].rules[] | select(.counters.dropped > 0)'

A packet meets the rules from top to bottom, until one passes or drops it.";

#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct Rules {
    /// The name of the node [default: the only node]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub node: Option<String>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}
