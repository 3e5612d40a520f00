//! The Kubernetes credentials that accompany each call to the operator.

use std::sync::Arc;
use std::time::SystemTime;

use anyhow::Context;
use k8s_openapi::api::authentication::v1::UserInfo;
use rustls::sign::CertifiedKey;
use sluice_pki::user_proof;
use sluice_proto::IMPERSONATE_HEADER;
use tonic::metadata::{AsciiMetadataValue, BinaryMetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// Empty in directory mode, where the TLS connection itself identifies the caller.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    authorization: Option<AsciiMetadataValue>,
    /// The client certificate, and the CA certificates (PEM) of the operator that proofs are made for.
    certificate: Option<(Arc<CertifiedKey>, String)>,
    impersonate: Option<BinaryMetadataValue>,
}

impl Credentials {
    pub fn with_token(self, token: &str) -> anyhow::Result<Credentials> {
        let value = format!("Bearer {}", token.trim()).parse::<AsciiMetadataValue>();
        let mut value = value.context("the token has characters that are not allowed in a header")?;
        value.set_sensitive(true);
        Ok(Credentials { authorization: Some(value), ..self })
    }

    pub fn with_certificate(self, certificate: Arc<CertifiedKey>, operator_ca: &str) -> Credentials {
        Credentials { certificate: Some((certificate, operator_ca.to_owned())), ..self }
    }

    pub fn impersonating(self, user: &UserInfo) -> anyhow::Result<Credentials> {
        let value = BinaryMetadataValue::from_bytes(&serde_json::to_vec(user)?);
        Ok(Credentials { impersonate: Some(value), ..self })
    }
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        if let Some(authorization) = &self.authorization {
            metadata.insert("authorization", authorization.clone());
        }
        // Signed for each call, because commands that watch outlive a proof.
        if let Some((certificate, operator_ca)) = &self.certificate {
            let proof = user_proof::sign(certificate, operator_ca, SystemTime::now());
            let proof = proof.map_err(|error| Status::unauthenticated(error.to_string()))?;
            metadata.insert_bin(user_proof::HEADER, BinaryMetadataValue::from_bytes(&proof));
        }
        if let Some(user) = &self.impersonate {
            metadata.insert_bin(IMPERSONATE_HEADER, user.clone());
        }
        Ok(request)
    }
}
