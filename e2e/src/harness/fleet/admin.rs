//! Calls the operator's admin API over mutual TLS.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use sluice_proto::OPERATOR_NAME;
use sluice_proto::v1::admin_client::AdminClient;
use sluice_testkit::netns::join;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

/// Runs a call from inside the hub, with the administrator's certificate.
pub fn ask<T, F>(
    hub: String,
    data: PathBuf,
    operator: SocketAddr,
    call: impl FnOnce(AdminClient<Channel>) -> F + Send + 'static,
) -> anyhow::Result<T>
where
    T: Send + 'static,
    F: Future<Output = anyhow::Result<T>>,
{
    let work = move || {
        join(&hub)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async { call(AdminClient::new(channel(&data, operator).await?)).await })
    };
    std::thread::spawn(work).join().map_err(|_| anyhow::anyhow!("the call panicked"))?
}

async fn channel(data: &Path, operator: SocketAddr) -> anyhow::Result<Channel> {
    let read =
        |name: &str| std::fs::read_to_string(data.join("pki").join(name)).with_context(|| name.to_owned());
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(read("ca.crt")?))
        .identity(Identity::from_pem(read("admin.crt")?, read("admin.key")?))
        .domain_name(OPERATOR_NAME);
    let endpoint = Endpoint::from_shared(format!("https://{operator}"))?.tls_config(tls)?;
    let endpoint = endpoint.timeout(Duration::from_secs(5));
    // The endpoint's own timeouts do not cover the TLS handshake.
    let connected = tokio::time::timeout(Duration::from_secs(30), endpoint.connect()).await;
    Ok(connected.context("the operator does not complete the TLS handshake")??)
}
