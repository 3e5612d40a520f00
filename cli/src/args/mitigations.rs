//! Arguments of `kubectl sluice mitigations`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::output::Output;

const HELP: &str = "Examples:
  kubectl sluice mitigations
  kubectl sluice mitigations --active -o json
  kubectl sluice mitigations describe edge-ntp-amplification-3fa9c1
  kubectl sluice mitigations approve edge-ntp-amplification-3fa9c1
  kubectl sluice mitigations pause
  kubectl sluice mitigations export edge-ntp-amplification-3fa9c1 | kubectl apply -f -

An XdpProtection creates mitigations. Ended ones are kept for a week, 100 at most.";

const APPROVE_HELP: &str = "Examples:
  kubectl sluice mitigations approve edge-ntp-amplification-3fa9c1
  kubectl sluice mitigations approve edge-requests-8d02be --limit 300";

const EXPORT_HELP: &str = "Examples:
  kubectl sluice mitigations export edge-ntp-amplification-3fa9c1 --name no-ntp > no-ntp.yaml
  kubectl sluice mitigations export edge-ntp-amplification-3fa9c1 --evidence flood.pcapng";

#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct Mitigations {
    #[command(subcommand)]
    pub command: Option<MitigationCommand>,
    /// Leave out the mitigations that have ended
    #[arg(long, global = true)]
    pub active: bool,
    #[arg(short, long, value_enum, default_value_t, global = true)]
    pub output: Output,
}

#[derive(Clone, Debug, Subcommand)]
pub enum MitigationCommand {
    /// Lists mitigations by attack, the oldest first (the default)
    #[command(after_help = "Example:\n  kubectl sluice mitigations list -o wide")]
    List,
    /// Shows a mitigation's rules, with the share of each field in the attack and in the baseline
    #[command(after_help = "Example:\n  kubectl sluice mitigations describe edge-ntp-amplification-3fa9c1")]
    Describe(Named),
    /// Enforces a mitigation that awaits approval, or undoes its rejection
    Approve(Approve),
    /// Removes a mitigation's rules; they are not proposed again while the flood lasts
    #[command(after_help = "Example:\n  kubectl sluice mitigations reject edge-ntp-amplification-3fa9c1")]
    Reject(Named),
    /// Stops all automatic dropping on every node; floods are still reported, and filters stay enforced
    #[command(
        after_help = "Example:\n  kubectl sluice mitigations pause\n\nOn a node that cannot reach the operator, run `sluice-agent pause`."
    )]
    Pause,
    /// Undoes `pause`
    #[command(after_help = "Example:\n  kubectl sluice mitigations resume")]
    Resume,
    /// Prints a mitigation as a permanent XdpFilter, or writes its sampled packets as pcapng
    Export(Export),
}

#[derive(Clone, Debug, Args)]
pub struct Named {
    /// The name of the mitigation
    pub mitigation: String,
}

#[derive(Clone, Debug, Args)]
#[command(after_help = APPROVE_HELP)]
pub struct Approve {
    /// The name of the mitigation
    pub mitigation: String,
    /// Limit each node to this many new flows or requests per second, instead of the higher rate that the mitigation proposes
    #[arg(long, value_name = "RATE", value_parser = rate, allow_negative_numbers = true)]
    pub limit: Option<u32>,
}

#[derive(Clone, Debug, Args)]
#[command(after_help = EXPORT_HELP)]
pub struct Export {
    /// The name of the mitigation
    pub mitigation: String,
    /// The name of the XdpFilter [default: that of the mitigation]
    #[arg(long)]
    pub name: Option<String>,
    /// Write the sampled packets to this pcapng file instead, or to standard output for -
    #[arg(short = 'w', long, alias = "write", value_name = "FILE", conflicts_with = "name")]
    pub evidence: Option<PathBuf>,
}

fn rate(text: &str) -> Result<u32, &'static str> {
    match text.parse() {
        Ok(0) | Err(_) => Err("write a whole number per second, such as 300"),
        Ok(rate) => Ok(rate),
    }
}
