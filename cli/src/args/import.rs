//! Arguments of `kubectl sluice import`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

const HELP: &str = "Examples:
  kubectl sluice import metallb > sluice.yaml
  kubectl sluice import metallb -f metallb/ | kubectl apply --dry-run=server -f -
  kubectl kustomize network/ | kubectl sluice import metallb -f -
  kubectl sluice import metallb -o json | jq .notes

The command changes nothing. It prints the objects on standard output, and the differences from MetalLB as notes on standard \
error. Read the notes and docs/guides/metallb.md before you apply the objects.

The command reads all namespaces. -n names Sluice's namespace, not MetalLB's.";

#[derive(Debug, Subcommand)]
pub enum Import {
    /// Convert MetalLB's pools, peers and advertisements to XdpAddressPools and XdpBgpPeers
    Metallb(ImportMetallb),
}

#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct ImportMetallb {
    /// Manifest file or directory; `-` reads standard input; may be repeated [default: read the cluster]
    #[arg(short = 'f', long = "filename", value_name = "FILE|DIR")]
    pub files: Vec<PathBuf>,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: ImportOutput,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum ImportOutput {
    /// The objects, for `kubectl apply`
    #[default]
    Yaml,
    /// The lists `objects` and `notes`
    Json,
}
