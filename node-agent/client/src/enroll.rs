//! Requests a client certificate, authenticating with a token or with a certificate that is due for renewal.

use pem::Pem;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use sluice_proto::v1::EnrollRequest;
use sluice_proto::v1::enrollment_client::EnrollmentClient;
use tonic::transport::Channel;

use crate::{ClientError, Config, Identity, dial};

/// A new private key, which never leaves this node, and its certificate signing request.
pub(crate) struct Request {
    key: KeyPair,
    csr: Vec<u8>,
}

impl Request {
    pub fn new(node: &str) -> Result<Request, ClientError> {
        // rcgen's default curve is P-384, which makes each TLS handshake several times as expensive.
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(certificate_error)?;
        let request =
            CertificateParams::new([node.to_owned()]).and_then(|params| params.serialize_request(&key));
        Ok(Request { csr: request.map_err(certificate_error)?.der().to_vec(), key })
    }
}

/// Reads the current token. Kubernetes rotates it.
///
/// # Errors
///
/// The token belongs to another node. Sending it would use it up, and that node could no longer join.
pub(crate) async fn token(config: &Config) -> Result<String, ClientError> {
    let token = dial::read(&config.token).await?.trim().to_owned();
    match node_of_token(&token) {
        Some(node) if node != config.node => Err(wrong_node_error(node, config)),
        _ => Ok(token),
    }
}

/// Returns the node that a join token is for. Kubernetes tokens return `None`, because they end in a signature that is not
/// hexadecimal.
fn node_of_token(token: &str) -> Option<&str> {
    let (node, rest) = token.rsplit_once('.')?;
    let is_join_token = rest.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_join_token { Some(node) } else { None }
}

fn wrong_node_error(token_node: &str, config: &Config) -> ClientError {
    ClientError::Certificate(format!(
        "the token is for node `{token_node}`, but this node is `{}`",
        config.node
    ))
}

/// Requests a certificate. An empty `token` authenticates with the channel's client certificate instead.
///
/// # Errors
///
/// [`ClientError::Enroll`] if the operator rejects the request, and [`ClientError::Certificate`] if it issues the certificate for
/// another node.
pub(crate) async fn enroll(
    channel: Channel,
    config: &Config,
    request: &Request,
    token: String,
) -> Result<Identity, ClientError> {
    let message = EnrollRequest { token, csr: request.csr.clone(), node: config.node.clone() };
    let response = EnrollmentClient::new(channel).enroll(message).await;
    let response = response.map_err(ClientError::Enroll)?.into_inner();
    if response.node != config.node {
        return Err(wrong_node_error(&response.node, config));
    }
    let certificate: String =
        response.chain.into_iter().map(|der| pem::encode(&Pem::new("CERTIFICATE", der))).collect();
    let identity = Identity { certificate, private_key: request.key.serialize_pem() };
    identity.validity()?;
    Ok(identity)
}

fn certificate_error(error: rcgen::Error) -> ClientError {
    ClientError::Certificate(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_node_uses_p256() {
        let request = Request::new("edge-1").expect("a request");
        assert_eq!(request.key.algorithm(), &PKCS_ECDSA_P256_SHA256);
    }
}
