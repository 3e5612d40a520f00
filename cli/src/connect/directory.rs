//! Connects to an operator in directory mode with its admin certificate.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow};
use tonic::transport::{Endpoint, Error, Identity};

use super::{Credentials, Operator, admin_client, keep_alive, tls};

/// An optional file in the operator's data directory that holds its listen address.
pub const ADDRESS_FILE: &str = "address";
const DEFAULT_ADDRESS: &str = "127.0.0.1:9443";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The operator itself waits up to ten seconds for a busy agent or for its reconciler, and then answers without them.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

pub async fn connect(address: Option<&str>, pki: &Path, data: Option<&Path>) -> anyhow::Result<Operator> {
    let is_local = address.is_none();
    let recorded_address = data.and_then(|data| std::fs::read_to_string(data.join(ADDRESS_FILE)).ok());
    let address = address.or(recorded_address.as_deref().map(str::trim)).unwrap_or(DEFAULT_ADDRESS);
    let ca = read(pki, "ca.crt")?;
    let identity = Identity::from_pem(read(pki, "admin.crt")?, read(pki, "admin.key")?);
    let endpoint = Endpoint::from_shared(format!("https://{address}"))
        .with_context(|| format!("--operator {address}: write HOST:PORT"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(REQUEST_TIMEOUT)
        .tls_config(tls(&ca).identity(identity))
        .with_context(|| {
            format!("{}: admin.crt and admin.key: copy both from the operator", pki.display())
        })?;
    let channel = keep_alive(endpoint)
        .connect()
        .await
        .map_err(|error| connect_error(&error, address, pki, is_local))?;
    Ok(admin_client(channel, Credentials::default()))
}

/// Distinguishes an unreachable operator from a failed handshake.
fn connect_error(error: &Error, address: &str, pki: &Path, is_local: bool) -> anyhow::Error {
    let mut causes = anyhow::Chain::new(error);
    let is_tls_error = |cause: &(dyn std::error::Error + 'static)| {
        let inner = cause.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        cause.is::<rustls::Error>() || inner.is_some_and(|inner| inner.is::<rustls::Error>())
    };
    if causes.any(is_tls_error) {
        let ca = pki.join("ca.crt");
        return anyhow!(
            "the server at {address} does not match the certificates in {}: check --operator, and --data or --pki ({})",
            ca.display(),
            root_cause(error)
        );
    }
    let advice = if is_local {
        ", for example with `systemctl status sluice-standalone` or `systemctl status sluice-operator`"
    } else {
        " and that --operator is correct"
    };
    anyhow!("no operator at {address}: check that it is running{advice} ({})", root_cause(error))
}

fn root_cause(error: &Error) -> String {
    anyhow::Chain::new(error).last().map_or_default(ToString::to_string)
}

fn read(pki: &Path, name: &str) -> anyhow::Result<String> {
    let file = pki.join(name);
    let text = std::fs::read(&file).and_then(|bytes| sluice_text::decode(&bytes));
    text.map_err(|error| {
        let fix = match error.kind() {
            ErrorKind::PermissionDenied => {
                "run this as root, or copy ca.crt, admin.crt and admin.key to your own directory and pass it as --pki"
            }
            _ => "pass the operator's data directory with --data",
        };
        anyhow!("{}: {error}: {fix}", file.display())
    })
}
