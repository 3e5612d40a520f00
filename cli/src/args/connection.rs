//! The global flags that select the operator.

use std::path::PathBuf;

use clap::Args;

/// Selects the operator. By default, the CLI uses a local operator in directory mode if there is one. Otherwise it
/// port-forwards to the operator in the kubeconfig's cluster.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Connection")]
pub struct Connection {
    /// Directory mode: data directory of a local operator
    #[arg(long, env = "SLUICE_DATA", global = true, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Directory mode: operator address; a remote operator also needs --pki [default: 127.0.0.1:9443]
    #[arg(long, env = "SLUICE_OPERATOR", global = true, value_name = "HOST:PORT", value_parser = host_port)]
    pub operator: Option<String>,
    /// Directory mode: directory with ca.crt, admin.crt and admin.key, copied from the operator's DATA/pki
    #[arg(long, env = "SLUICE_PKI", global = true, value_name = "DIR")]
    pub pki: Option<PathBuf>,
    /// Path to the kubeconfig file [default: KUBECONFIG or ~/.kube/config]
    #[arg(long, global = true, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Name of the kubeconfig context to use [default: the current context]
    #[arg(long, global = true)]
    pub context: Option<String>,
    /// User or service account to impersonate in a cluster
    #[arg(long = "as", global = true, value_name = "USER")]
    pub as_user: Option<String>,
    /// Group to impersonate, together with --as; can be repeated
    #[arg(long, global = true, value_name = "GROUP", requires = "as_user")]
    pub as_group: Vec<String>,
    /// Namespace that Sluice is installed in
    #[arg(short, long, visible_alias = "sluice-namespace", env = "SLUICE_NAMESPACE", global = true,
          default_value = DEFAULT_NAMESPACE)]
    pub namespace: String,
}

const DEFAULT_NAMESPACE: &str = "sluice-system";

fn host_port(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err(format!("`{text}` is not an address: write HOST:PORT, as in 192.0.2.1:9443")),
    }
}
