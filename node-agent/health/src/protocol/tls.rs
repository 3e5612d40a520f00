//! TLS for probes. Like the kubelet's probes, they do not verify certificates: a check sends no secret and learns only a status.

use std::net::IpAddr;
use std::sync::Arc;

use http::uri::Authority;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, NamedGroup, SignatureScheme};
use tokio_rustls::TlsConnector;

use super::client::Stream;
use crate::attempt::Deadline;

/// Returns the name for SNI from the value of a `Host` header. An address sends no SNI.
pub(super) fn server_name(host: &str, address: IpAddr) -> ServerName<'static> {
    let name =
        host.parse::<Authority>().ok().and_then(|authority| authority.host().to_owned().try_into().ok());
    name.unwrap_or_else(|| address.into())
}

/// Runs the handshake, and offers `protocol` through ALPN.
pub(super) async fn connect(
    stream: impl Stream,
    name: ServerName<'static>,
    protocol: &[u8],
    deadline: Deadline,
) -> Result<Box<dyn Stream>, String> {
    let config = config(protocol).map_err(|error| format!("cannot set up TLS: {error}"))?;
    match deadline.limit(TlsConnector::from(Arc::new(config)).connect(name, stream)).await {
        Some(Ok(stream)) => Ok(Box::new(stream)),
        Some(Err(error)) => Err(format!("the TLS handshake failed: {error}")),
        None => Err(format!("the TLS handshake did not finish within {deadline}")),
    }
}

fn config(protocol: &[u8]) -> Result<ClientConfig, Error> {
    #[expect(deprecated, reason = "deny.toml says why the provider is ring")]
    let mut provider = rustls::crypto::ring::default_provider();
    // rustls offers P-384 first, which costs many times as much CPU time in each probe.
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
    let verifier = AcceptAny(provider.signature_verification_algorithms.supported_schemes());
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

#[derive(Debug)]
struct AcceptAny(Vec<SignatureScheme>);

impl ServerCertVerifier for AcceptAny {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn x25519_is_the_first_key_exchange() {
        let config = config(b"h2").expect("a configuration");
        assert_eq!(config.crypto_provider().kx_groups[0].name(), NamedGroup::X25519);
    }
}
