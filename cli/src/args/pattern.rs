//! Arguments of `kubectl sluice pattern`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

const HELP: &str = "Examples:
  kubectl sluice pattern --attack flood.pcap --baseline yesterday.pcap
  kubectl sluice pattern --attack flood.pcap --baseline yesterday.pcap -o yaml --interface eth0 > flood.yaml
  kubectl sluice pattern --attack flood.pcap --baseline yesterday.pcap -o flowspec
  tcpdump -i eth0 -Q in -c 5000 -w - | kubectl sluice pattern --attack - -o tcpdump

Both captures should hold the inbound packets of the same hosts. Large captures are sampled, and the same files always give \
the same result. The command needs no cluster and no privileges.

If no pattern is safe, the exit code is 0, and the formats yaml, tcpdump and flowspec print only a note on standard error.";

#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct Pattern {
    /// Capture taken during the attack, pcap or pcapng; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    pub attack: PathBuf,
    /// Capture of ordinary traffic; without it, only known reflection vectors and abnormal packets get a pattern
    #[arg(long, value_name = "FILE")]
    pub baseline: Option<PathBuf>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: PatternOutput,
    /// Name of the XdpFilter of `-o yaml` [default: ddos- and the first vector's name]
    #[arg(long, value_parser = object_name)]
    pub name: Option<String>,
    /// Interface that the XdpFilter of `-o yaml` applies to; may be repeated [default: every uplink]
    #[arg(long = "interface", value_name = "NAME")]
    pub interfaces: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum PatternOutput {
    /// Each pattern with its evidence
    #[default]
    #[value(alias = "table")]
    Text,
    /// An XdpFilter that is ready to apply
    Yaml,
    /// One pcap-filter expression per line
    Tcpdump,
    /// BGP FlowSpec rules, with the conditions that FlowSpec cannot express
    Flowspec,
    /// All formats and the evidence
    Json,
}

fn object_name(text: &str) -> Result<String, String> {
    if !text.split('.').all(is_dns_label) {
        return Err("use lowercase letters, digits and hyphens, as in ddos-ntp".to_owned());
    }
    Ok(text.to_owned())
}

fn is_dns_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    label.bytes().all(is_allowed) && !label.is_empty() && !label.starts_with('-') && !label.ends_with('-')
}
