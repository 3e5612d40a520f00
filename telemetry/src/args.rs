//! The logging, tracing and metrics flags of every program.

use std::net::IpAddr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ipnet::IpNet;

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Logs and traces")]
pub struct TelemetryArgs {
    /// Log format; auto is text on a terminal and JSON elsewhere
    #[arg(long, env = "SLUICE_LOG_FORMAT", value_enum, default_value_t)]
    pub log_format: Format,
    /// Log level, such as debug or info,sluice_client=trace [default: info]
    #[arg(long, env = "RUST_LOG", value_name = "DIRECTIVES")]
    pub log_level: Option<String>,
    /// OTLP/gRPC endpoint for traces of policy changes, such as http://127.0.0.1:4317 [default: none]
    #[arg(long, env = "SLUICE_OTLP_ENDPOINT", value_name = "URL")]
    pub otlp_endpoint: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    #[default]
    Auto,
    Json,
    Text,
}

/// Changes the log level of a running process.
#[derive(Clone, Debug, Args)]
pub struct LevelArgs {
    /// New log level, such as debug or info,sluice_client=trace; omit it to show the current level
    pub directives: Option<String>,
    /// Restore the configured level after this time, such as 90s or 15m
    #[arg(long = "for", value_name = "TIME", default_value = "15m", value_parser = duration, conflicts_with = "keep")]
    pub lasts: Duration,
    /// Keep the level until the process exits
    #[arg(long, requires = "directives")]
    pub keep: bool,
    /// Restore the configured level now
    #[arg(long, conflicts_with_all = ["directives", "keep"])]
    pub reset: bool,
}

fn duration(text: &str) -> Result<Duration, String> {
    let parsed = text.parse::<jiff::SignedDuration>().ok().and_then(|time| Duration::try_from(time).ok());
    parsed.filter(|time| !time.is_zero()).ok_or_else(|| format!("`{text}` is no time: write 90s or 15m"))
}

/// Parses an address or a prefix of `--metrics-sources`.
pub fn metrics_source(text: &str) -> Result<IpNet, String> {
    let text = text.trim();
    let prefix = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    prefix.map_err(|_| "write an address or a prefix, such as 192.0.2.7 or 2001:db8::/32".to_owned())
}
