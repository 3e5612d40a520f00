//! Arguments of `kubectl sluice block`, `unblock` and `blocked`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ipnet::IpNet;

use super::duration::{block_duration, duration};
use super::output::Output;

/// The limit of an entry's comment in the API.
const MAX_REASON_CHARS: usize = 128;

const BLOCK_HELP: &str = "Examples:
  kubectl sluice block 192.0.2.7 --for 1h --reason 'guesses passwords'
  kubectl sluice block 198.51.100.0/24 2001:db8:bad::/48
  kubectl sluice block -f scanners.txt --for 7d
  kubectl sluice blocked

The command adds entries to the XdpAddressSet sluice-blocked, and creates it and an XdpFilter of that name if necessary. \
Without a cluster, both are files in the policy directory. It returns when the nodes drop the addresses.";

#[derive(Clone, Debug, Args)]
#[command(after_help = BLOCK_HELP)]
pub struct Block {
    /// IP addresses or prefixes
    #[arg(required_unless_present = "files", value_name = "ADDRESS", value_delimiter = ',', value_parser = prefix)]
    pub addresses: Vec<IpNet>,
    #[command(flatten)]
    pub change: BlockChange,
    /// Unblock after this time, such as 10m, 1h or 7d, and at most after 3650d [default: never]
    #[arg(long = "for", value_name = "TIME", value_parser = block_duration)]
    pub time: Option<Duration>,
    /// A note on the block. An address can have one block for each reason; without a reason, all its blocks are replaced
    #[arg(long, allow_hyphen_values = true, value_parser = reason)]
    pub reason: Option<String>,
    /// Block even the cluster's own addresses, a list that looks too wide, or a whole network while the operator cannot check it
    #[arg(long)]
    pub force: bool,
}

#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  kubectl sluice unblock 192.0.2.7\n  kubectl sluice unblock 192.0.2.7 --reason 'fail2ban sshd'\n  kubectl sluice unblock --all"
)]
pub struct Unblock {
    /// IP addresses or prefixes
    #[arg(required_unless_present_any = ["all", "files"], value_name = "ADDRESS", value_delimiter = ',', value_parser = prefix)]
    pub addresses: Vec<IpNet>,
    /// Remove all blocks, or with --reason all that have this reason
    #[arg(long, conflicts_with_all = ["addresses", "files"])]
    pub all: bool,
    #[command(flatten)]
    pub change: BlockChange,
    /// Remove only the block with this reason
    #[arg(long, allow_hyphen_values = true, value_parser = reason)]
    pub reason: Option<String>,
}

#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  kubectl sluice blocked\n  kubectl sluice blocked -o json | jq -r '.blocked[].address'"
)]
pub struct Blocked {
    #[command(flatten)]
    pub place: BlockPlace,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

#[derive(Clone, Debug, Args)]
pub struct BlockChange {
    /// Read addresses from this list, in any format of an address set, or from standard input for -
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// The columns or JSON keys of the lists that hold the addresses, by name or by number from 1
    #[arg(long, value_name = "COLUMN", value_delimiter = ',', requires = "files")]
    pub columns: Vec<String>,
    /// Wait this long for the nodes; 0s returns as soon as the change is saved
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub place: BlockPlace,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
}

#[derive(Clone, Debug, Args)]
pub struct BlockPlace {
    /// Directory mode: the policy directory [default: that of the local operator]
    #[arg(long, value_name = "DIR")]
    pub policies: Option<PathBuf>,
}

/// Parses an address or a prefix.
///
/// Logs of dual-stack servers show an IPv4 client as `::ffff:192.0.2.7`, so that form means the IPv4 address.
pub fn prefix(text: &str) -> Result<IpNet, String> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_canonical().into()),
        Err(_) => sluice_admit::parse_prefix(text),
    }
}

fn reason(text: &str) -> Result<String, String> {
    let text = sluice_crds::printable(text);
    match text.chars().count() {
        1..=MAX_REASON_CHARS => Ok(text.into_owned()),
        _ => Err(format!("write 1 to {MAX_REASON_CHARS} characters")),
    }
}
