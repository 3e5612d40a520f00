//! Authenticates a user by a Kubernetes client certificate, against the CA that the API server publishes for that purpose.

use std::time::SystemTime;

use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client};
use sluice_pki::CertificateAuthority;
use sluice_pki::user_proof::{self, ProofError};
use tokio::time::timeout;
use tonic::Status;

use super::{AUTHENTICATED, BEHIND_PROXY, CALL_TIMEOUT};

const NAMESPACE: &str = "kube-system";
const CONFIG_MAP: &str = "extension-apiserver-authentication";
const KEY: &str = "client-ca-file";

pub async fn authenticate(
    client: &Client,
    authority: &CertificateAuthority,
    proof: &[u8],
) -> Result<UserInfo, Status> {
    let client_ca = client_ca(client).await?;
    let user = user_proof::verify(proof, authority.pem(), &client_ca, SystemTime::now());
    let user_proof::User { name, mut groups } = user.map_err(|error| match error {
        ProofError::Untrusted(_) => Status::unauthenticated(format!("{error}; {BEHIND_PROXY}")),
        _ => Status::unauthenticated(error.to_string()),
    })?;
    groups.push(AUTHENTICATED.to_owned());
    Ok(UserInfo { username: Some(name), groups: Some(groups), ..UserInfo::default() })
}

/// Reads the CA for each call, so that a change takes effect at once.
async fn client_ca(client: &Client) -> Result<String, Status> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    let unreadable = |reason: String| {
        Status::unavailable(format!(
            "cannot read the cluster's client CA from {NAMESPACE}/{CONFIG_MAP}: {reason}"
        ))
    };
    let map = timeout(CALL_TIMEOUT, maps.get_opt(CONFIG_MAP))
        .await
        .map_err(|error| unreadable(error.to_string()))?;
    let map = map.map_err(|error| unreadable(error.to_string()))?;
    let ca = map.and_then(|map| map.data?.remove(KEY));
    ca.ok_or_else(|| {
        Status::unauthenticated(
            "the API server publishes no CA for client certificates; set SLUICE_TOKEN to a token",
        )
    })
}
