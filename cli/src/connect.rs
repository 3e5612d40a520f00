//! Connects to the operator: with its admin certificate in directory mode, and by port-forward with the user's Kubernetes
//! credentials in a cluster.

mod cluster;
mod credentials;
mod directory;
mod reconnect;

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, bail};
use sluice_proto::v1::admin_client::AdminClient;
use sluice_proto::{MAX_ANSWER_BYTES, OPERATOR_NAME};
use tonic::codegen::InterceptedService;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Response, Status};

use crate::args::Connection;
use credentials::Credentials;

pub use cluster::client as cluster_client;
#[cfg(feature = "full")]
pub use directory::ADDRESS_FILE;
pub use reconnect::{Outage, policies};

/// The operator accepts requests of up to 16 KiB, and an IPv6 prefix takes up to 45 bytes.
pub const ADDRESSES_PER_REQUEST: usize = 256;

pub type Operator = AdminClient<InterceptedService<Channel, Credentials>>;

/// The default data directories of `standalone` and of an operator in directory mode.
const DEFAULT_DATA: [&str; 2] = ["/var/lib/sluice/operator", "/var/lib/sluice-operator"];
/// This interval and the time-out below bound the time to detect a lost host, even on an idle connection.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// The operator that the flags and the environment select.
#[derive(Debug, PartialEq, Eq)]
enum OperatorLocation {
    Cluster,
    Directory {
        pki: PathBuf,
        data: Option<PathBuf>,
    },
    /// The user gave an address, but no client certificate.
    WithoutCertificate {
        address: String,
    },
}

/// Returns the data directory of a local operator in directory mode.
pub fn data_directory(connection: &Connection) -> Option<PathBuf> {
    match selected_operator(connection) {
        OperatorLocation::Directory { data, .. } => data,
        OperatorLocation::Cluster | OperatorLocation::WithoutCertificate { .. } => None,
    }
}

/// Whether this is the default data directory of `standalone` or of an operator.
pub fn is_default_data(data: &Path) -> bool {
    DEFAULT_DATA.iter().any(|default| Path::new(default) == data)
}

/// Whether the selected operator runs in a cluster.
pub fn is_cluster(connection: &Connection) -> bool {
    selected_operator(connection) == OperatorLocation::Cluster
}

/// Whether the flags select directory mode, regardless of local data directories.
pub fn names_directory(connection: &Connection) -> bool {
    // These two arguments rule out every local data directory, so only the flags decide.
    let has_kubeconfig_variable = true;
    let default_data: &[&Path] = &[];
    locate_operator(connection, has_kubeconfig_variable, default_data) != OperatorLocation::Cluster
}

pub async fn connect(connection: &Connection) -> anyhow::Result<Operator> {
    match selected_operator(connection) {
        OperatorLocation::Cluster => cluster::connect(connection).await,
        OperatorLocation::Directory { pki, data } => {
            directory::connect(connection.operator.as_deref(), &pki, data.as_deref()).await
        }
        OperatorLocation::WithoutCertificate { address } => bail!(
            "--operator (or SLUICE_OPERATOR) is {address}, but --pki is missing: pass a directory with ca.crt, \
             admin.crt and admin.key from that operator's DATA/pki"
        ),
    }
}

/// Connects to every reachable replica, for requests that must work without a leader. Also returns the errors of the others.
///
/// In directory mode, connects only to the selected operator.
pub async fn connect_to_each(connection: &Connection) -> anyhow::Result<(Vec<Operator>, Vec<anyhow::Error>)> {
    match selected_operator(connection) {
        OperatorLocation::Cluster => cluster::connect_to_each(connection).await,
        OperatorLocation::Directory { .. } | OperatorLocation::WithoutCertificate { .. } => {
            Ok((vec![connect(connection).await?], Vec::new()))
        }
    }
}

/// Returns the response's message, or a readable error.
pub fn answer<T>(result: Result<Response<T>, Status>) -> anyhow::Result<T> {
    result.map(Response::into_inner).map_err(|status| refusal(&status))
}

/// Converts an operator or transport error to a message for the user.
pub fn refusal(status: &Status) -> anyhow::Error {
    let causes = || anyhow::Chain::new(status);
    let cause = causes().last().map_or_default(ToString::to_string);
    if causes().any(|cause| cause.is::<tonic::TimeoutExpired>()) {
        return anyhow!("the operator did not answer in time: check the load of its machine, and try again");
    }
    // HTTP/2 keeps only the text of a TLS error.
    if causes().skip(1).any(|cause| cause.to_string().contains("received fatal alert")) {
        return anyhow!(
            "the operator does not trust this client's certificate: check --data or --pki ({cause})"
        );
    }
    if causes().any(|cause| cause.is::<tonic::transport::Error>()) {
        return anyhow!(
            "the connection to the operator ended ({cause}): try again, or look for the cause in its log"
        );
    }

    match status.code() {
        Code::Unauthenticated => anyhow!("authentication failed: {}", status.message()),
        Code::Unimplemented => {
            anyhow!(
                "the operator is older than this CLI and does not support the command: see `kubectl sluice version`"
            )
        }
        _ => anyhow!("error from the operator: {}", status.message()),
    }
}

fn selected_operator(connection: &Connection) -> OperatorLocation {
    locate_operator(connection, std::env::var_os("KUBECONFIG").is_some(), &DEFAULT_DATA.map(Path::new))
}

/// Flags take precedence, then KUBECONFIG, then the local data directory that an operator wrote last. An address never means a
/// cluster's operator.
fn locate_operator(
    connection: &Connection,
    has_kubeconfig_variable: bool,
    default_data: &[&Path],
) -> OperatorLocation {
    let Connection { data, operator, pki, kubeconfig: file, context, as_user, as_group: _, namespace: _ } =
        connection;
    if file.is_some() || context.is_some() || as_user.is_some() {
        return OperatorLocation::Cluster;
    }
    if let Some(pki) = pki {
        return OperatorLocation::Directory { pki: pki.clone(), data: data.clone() };
    }
    let data = match data {
        Some(data) => Some(data.clone()),
        None if has_kubeconfig_variable && operator.is_none() => None,
        None => last_used_data(default_data),
    };
    match (data, operator) {
        (Some(data), _) => OperatorLocation::Directory { pki: data.join("pki"), data: Some(data) },
        (None, Some(address)) => OperatorLocation::WithoutCertificate { address: address.clone() },
        (None, None) => OperatorLocation::Cluster,
    }
}

/// Returns the data directory that an operator has written last. A directory without `pki` does not count.
fn last_used_data(candidates: &[&Path]) -> Option<PathBuf> {
    let existing = candidates.iter().filter(|data| data.join("pki").is_dir());
    let last_used = existing.min_by_key(|data| Reverse(last_write(data)))?;
    Some(last_used.to_path_buf())
}

/// Returns when an operator last wrote to its store in this data directory, which it does at every start.
fn last_write(data: &Path) -> Option<SystemTime> {
    let files = std::fs::read_dir(data.join("raft")).ok()?.flatten();
    files.filter_map(|file| file.metadata().ok()?.modified().ok()).max()
}

/// The operator's certificate carries one name wherever it runs.
fn tls(ca: &str) -> ClientTlsConfig {
    ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)).domain_name(OPERATOR_NAME)
}

fn keep_alive(endpoint: Endpoint) -> Endpoint {
    endpoint
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
}

fn admin_client(channel: Channel, credentials: Credentials) -> Operator {
    AdminClient::with_interceptor(channel, credentials).max_decoding_message_size(MAX_ANSWER_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(data: &Path) -> OperatorLocation {
        OperatorLocation::Directory { pki: data.join("pki"), data: Some(data.to_owned()) }
    }

    #[test]
    fn flags_take_precedence_over_local_data_directories() {
        let machine = tempfile::tempdir().expect("a directory");
        let here = machine.path().join("operator");
        let absent = machine.path().join("absent");
        std::fs::create_dir_all(here.join("pki")).expect("a directory");
        let usual = [absent.as_path(), here.as_path()];
        let none = Connection::default();
        assert_eq!(locate_operator(&none, false, &usual), directory(&here));
        assert_eq!(locate_operator(&none, true, &usual), OperatorLocation::Cluster, "KUBECONFIG is set");
        assert_eq!(
            locate_operator(&none, false, &usual[..1]),
            OperatorLocation::Cluster,
            "nothing on this machine"
        );
        let named = Connection { data: Some("/elsewhere".into()), ..none.clone() };
        assert_eq!(locate_operator(&named, true, &usual), directory(Path::new("/elsewhere")));
        let context = Connection { context: Some("prod".into()), ..named };
        assert_eq!(locate_operator(&context, false, &usual), OperatorLocation::Cluster);
    }

    #[test]
    fn an_address_is_never_taken_for_a_cluster() {
        let machine = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(machine.path().join("pki")).expect("a directory");
        let named = Connection { operator: Some("op-1:9443".into()), ..Connection::default() };
        let expected = OperatorLocation::WithoutCertificate { address: "op-1:9443".into() };
        for kubeconfig in [false, true] {
            assert_eq!(locate_operator(&named, kubeconfig, &[]), expected);
            assert_eq!(locate_operator(&named, kubeconfig, &[machine.path()]), directory(machine.path()));
        }
        let known = Connection { pki: Some("/keys".into()), ..named };
        assert_eq!(
            locate_operator(&known, true, &[]),
            OperatorLocation::Directory { pki: "/keys".into(), data: None }
        );
    }

    #[test]
    fn grpc_errors_become_readable_messages() {
        let message_of = |status| answer::<()>(Err(status)).expect_err("a refusal").to_string();
        assert_eq!(
            message_of(Status::permission_denied("jane may not list")),
            "error from the operator: jane may not list"
        );
        assert!(
            message_of(Status::unauthenticated("give a token"))
                .ends_with("authentication failed: give a token")
        );
    }

    #[tokio::test]
    async fn a_slow_or_lost_operator_is_not_reported_as_a_certificate_error() {
        for (closes, limit_ms, expected) in
            [(false, 50, "did not answer in time"), (true, 60_000, "connection")]
        {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let endpoint =
                Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
            let channel = endpoint.timeout(Duration::from_millis(limit_ms)).connect().await.unwrap();
            let _server = std::thread::spawn(move || {
                let stream = listener.accept().ok();
                std::thread::sleep(Duration::from_secs(1));
                stream.filter(|_| !closes)
            });
            let request = sluice_proto::v1::ListRequest::default();
            let error = answer(admin_client(channel, Credentials::default()).list_nodes(request).await)
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected) && !error.contains("certificate"), "{error}");
        }
    }
}
