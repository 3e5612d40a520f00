//! Arguments of `kubectl sluice top` and `kubectl sluice ui`.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::duration::duration;

const TOP_HELP: &str = "Examples:
  kubectl sluice top                              (full screen; q quits)
  kubectl sluice top --once                       (measure for one interval, print and exit)
  kubectl sluice top -o json | jq '.sources.addresses[:5]'
  kubectl sluice top -o json --watch >> incident.jsonl

Keys: 1 to 8 or Tab select a view, j and k or the arrows scroll, p pauses, q quits. \
Without a terminal, or with -o json, the command prints once unless you pass --watch.";

#[derive(Clone, Debug, Args)]
#[command(after_help = TOP_HELP)]
pub struct Top {
    /// Print one report and exit, even on a terminal
    #[arg(long, conflicts_with = "watch")]
    pub once: bool,
    /// Print a report after each interval instead of using the full screen; JSON is one object per line
    #[arg(short, long, short_alias = 'f', visible_alias = "follow")]
    pub watch: bool,
    #[arg(short, long, value_enum, default_value_t)]
    output: TopOutput,
    #[command(flatten)]
    pub refresh: Refresh,
}

impl Top {
    pub fn is_json(&self) -> bool {
        self.output == TopOutput::Json
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum TopOutput {
    #[default]
    #[value(alias = "table")]
    Text,
    Json,
}

const UI_HELP: &str = "Examples:
  kubectl sluice ui                               (prints the address to open; Ctrl-C stops it)
  kubectl sluice ui --port 8400                   (for ssh -L 8400:127.0.0.1:8400)

The page is read-only, and shows what your own credentials may list. The server listens only on 127.0.0.1. \
The address contains a new secret token each time: anyone on this machine who has it can read the page.";

#[derive(Clone, Debug, Args)]
#[command(after_help = UI_HELP)]
pub struct Ui {
    /// Port on 127.0.0.1 [default: a free port]
    #[arg(long)]
    pub port: Option<u16>,
    #[command(flatten)]
    pub refresh: Refresh,
}

#[derive(Clone, Copy, Debug, Args)]
pub struct Refresh {
    /// Time between two queries of the operator, from 1s to 1m
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = interval)]
    pub interval: Duration,
    /// Do not sample packets, and so show no top sources, targets, ports or received bits
    #[arg(long)]
    pub no_sources: bool,
}

fn interval(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_secs(1)..=Duration::from_secs(60);
    match duration(text) {
        Ok(interval) if allowed.contains(&interval) => Ok(interval),
        _ => Err(format!("`{text}` is not an interval from 1s to 1m: write 2s or 30s")),
    }
}
