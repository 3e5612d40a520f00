//! The TLS configuration of a kubeconfig, including its client certificate.

use std::sync::Arc;

use anyhow::Context;
use base64::prelude::{BASE64_STANDARD, Engine};
use kube::Config;
use kube::client::ConfigExt;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use secrecy::ExposeSecret;

/// kube supplies the trust roots and a credential plugin's certificate. The kubeconfig's own certificate is loaded here, because
/// kube rejects X.509 v1, which kubectl accepts.
pub fn tls_config(config: &Config) -> anyhow::Result<ClientConfig> {
    let mut config = config.clone();
    let user = &mut config.auth_info;
    let certificate = pem(user.client_certificate_data.take().as_deref(), user.client_certificate.take());
    let key =
        pem(user.client_key_data.take().as_ref().map(ExposeSecret::expose_secret), user.client_key.take());
    let certificate = certificate.context("client-certificate of the kubeconfig")?;
    let key = key.context("client-key of the kubeconfig")?;
    let mut tls = config.rustls_client_config()?;
    if let Some(certificate) = certificate {
        let key = key.context("the kubeconfig has a client-certificate but no client-key")?;
        let chain = CertificateDer::pem_slice_iter(&certificate).collect::<Result<Vec<_>, _>>();
        let chain = chain.context("client-certificate of the kubeconfig")?;
        let key = PrivateKeyDer::from_pem_slice(&key).context("client-key of the kubeconfig")?;
        let key = tls
            .crypto_provider()
            .key_provider
            .load_private_key(key)
            .context("client-key of the kubeconfig")?;
        tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)));
    }
    Ok(tls)
}

/// Reads a kubeconfig field that is given either inline in base64 or as a file.
fn pem(data: Option<&str>, file: Option<String>) -> anyhow::Result<Option<Vec<u8>>> {
    if let Some(data) = data
        && !data.is_empty()
    {
        let base64: String = data.split_whitespace().collect();
        return Ok(Some(BASE64_STANDARD.decode(base64)?));
    }
    match file {
        Some(file) if !file.is_empty() => Ok(Some(std::fs::read(&file).context(file)?)),
        _ => Ok(None),
    }
}
