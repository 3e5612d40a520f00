//! Authenticates and authorizes callers of the admin API.

mod certificate;
mod impersonation;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use kube::Client;
use kube::api::{Api, PostParams};
use sluice_crds::{GROUP, Kind};
use sluice_pki::{CertificateAuthority, user_proof};
use sluice_proto::IMPERSONATE_HEADER;
use tokio::time::timeout;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// The group that the API server adds to every authenticated user.
const AUTHENTICATED: &str = "system:authenticated";
/// The fix for credentials that only a proxy in front of the API server can verify.
const BEHIND_PROXY: &str =
    "behind an authenticating proxy, set SLUICE_TOKEN to a token of the cluster itself";
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The credentials that a caller presents.
#[derive(Clone, Debug)]
pub struct Caller {
    admin_certificate: bool,
    token: Option<String>,
    certificate_proof: Option<Vec<u8>>,
    impersonate: Option<Vec<u8>>,
}

impl Caller {
    pub fn new(admin_certificate: bool, metadata: &MetadataMap) -> Caller {
        let token = metadata.get("authorization").and_then(|value| value.to_str().ok());
        let token = token.and_then(|value| value.strip_prefix("Bearer ")).map(str::to_owned);
        // A value that cannot be decoded becomes empty, so that it is rejected rather than ignored.
        let binary =
            |key: &str| metadata.get_bin(key).map(|value| value.to_bytes().unwrap_or_default().to_vec());
        let certificate_proof = binary(user_proof::HEADER);
        let impersonate = binary(IMPERSONATE_HEADER);
        Caller { admin_certificate, token, certificate_proof, impersonate }
    }
}

#[derive(Clone)]
pub enum Authorizer {
    /// Directory mode: the certificate that the operator made for its administrator.
    Certificate,
    /// In a cluster: the caller's Kubernetes identity and RBAC permissions. Certificate proofs must be made for `authority`.
    AccessReview { client: Client, authority: Arc<CertificateAuthority> },
}

/// An authenticated caller.
pub enum Principal {
    Administrator,
    User { client: Client, user: Box<UserInfo> },
}

impl Authorizer {
    /// Authenticates the caller.
    ///
    /// # Errors
    /// The caller has no valid credentials or may not impersonate the user it names, or the API server is unavailable.
    pub async fn authenticate(&self, caller: &Caller) -> Result<Principal, Status> {
        if caller.admin_certificate {
            return Ok(Principal::Administrator);
        }
        let Authorizer::AccessReview { client, authority } = self else {
            return Err(Status::unauthenticated(
                "authenticate with the administrator's certificate (DATA/pki/admin.crt)",
            ));
        };
        let mut user = authenticate_user(client, authority, caller).await?;
        if let Some(target) = &caller.impersonate {
            user = impersonation::impersonate(client, &user, target).await?;
        }
        Ok(Principal::User { client: client.clone(), user: Box::new(user) })
    }
}

/// Tries the client certificate first and the token second, as the API server does.
async fn authenticate_user(
    client: &Client,
    authority: &CertificateAuthority,
    caller: &Caller,
) -> Result<UserInfo, Status> {
    let by_certificate = match &caller.certificate_proof {
        Some(proof) => certificate::authenticate(client, authority, proof).await,
        None => Err(Status::unauthenticated(format!(
            "the kubeconfig has neither a token nor a client certificate; {BEHIND_PROXY}"
        ))),
    };
    match (by_certificate, &caller.token) {
        (Err(status), Some(token)) if status.code() == tonic::Code::Unauthenticated => {
            review_token(client, token).await
        }
        (result, _) => result,
    }
}

impl Principal {
    /// Returns whether the API server would allow the caller this request. No namespace means all namespaces.
    ///
    /// # Errors
    /// The access review failed.
    pub async fn may(&self, verb: &str, kind: Kind, namespace: Option<&str>) -> Result<bool, Status> {
        match self {
            Principal::Administrator => Ok(true),
            Principal::User { client, user } => {
                let attributes = ResourceAttributes {
                    group: Some(GROUP.to_owned()),
                    resource: Some(kind.plural().to_owned()),
                    verb: Some(verb.to_owned()),
                    namespace: namespace.map(str::to_owned),
                    ..ResourceAttributes::default()
                };
                review_access(client, user, attributes).await
            }
        }
    }

    /// # Errors
    /// The caller lacks the cluster-wide RBAC permission, or the access review failed.
    pub async fn require(&self, verb: &str, kind: Kind) -> Result<(), Status> {
        if self.may(verb, kind, None).await? {
            return Ok(());
        }
        Err(Status::permission_denied(format!("{self} may not {verb} {}.{GROUP}", kind.plural())))
    }

    /// Requires permission to create `xdpnodes/capture` on all nodes, or on each of `nodes` by name.
    ///
    /// # Errors
    /// The RBAC permission is missing, or the access review failed.
    pub async fn require_capture(&self, nodes: &[String]) -> Result<(), Status> {
        let Principal::User { client, user } = self else { return Ok(()) };
        let resource = Kind::XdpNode.plural();
        let attributes = |name: Option<&String>| ResourceAttributes {
            group: Some(GROUP.to_owned()),
            resource: Some(resource.to_owned()),
            subresource: Some("capture".to_owned()),
            verb: Some("create".to_owned()),
            name: name.cloned(),
            ..ResourceAttributes::default()
        };
        let denied = |place: &str| {
            Status::permission_denied(format!(
                "{self} may not create {resource}.{GROUP}/capture on {place}: bind the ClusterRole sluice-capture"
            ))
        };

        if review_access(client, user, attributes(None)).await? {
            return Ok(());
        }
        for node in nodes {
            if !review_access(client, user, attributes(Some(node))).await? {
                return Err(denied(node));
            }
        }
        if nodes.is_empty() { Err(denied("all nodes")) } else { Ok(()) }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Principal::Administrator => f.write_str("the administrator"),
            Principal::User { user, .. } => {
                f.write_str(user.username.as_deref().unwrap_or("an unnamed user"))
            }
        }
    }
}

async fn review_token(client: &Client, token: &str) -> Result<UserInfo, Status> {
    let spec = TokenReviewSpec { token: Some(token.to_owned()), audiences: None };
    let review = TokenReview { spec, ..TokenReview::default() };
    let answer = create(Api::all(client.clone()), &review).await?;
    let status = answer.status.unwrap_or_default();
    match (status.authenticated, status.user) {
        (Some(true), Some(user)) => Ok(user),
        _ => Err(Status::unauthenticated(format!("the API server rejected this token; {BEHIND_PROXY}"))),
    }
}

async fn review_access(
    client: &Client,
    user: &UserInfo,
    attributes: ResourceAttributes,
) -> Result<bool, Status> {
    let user = user.clone();
    let spec = SubjectAccessReviewSpec {
        user: user.username,
        uid: user.uid,
        groups: user.groups,
        extra: user.extra,
        resource_attributes: Some(attributes),
        ..SubjectAccessReviewSpec::default()
    };
    let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
    let answer = create(Api::all(client.clone()), &review).await?;
    Ok(answer.status.is_some_and(|status| status.allowed))
}

async fn create<K>(api: Api<K>, object: &K) -> Result<K, Status>
where
    K: Clone + std::fmt::Debug + serde::Serialize + serde::de::DeserializeOwned,
{
    match timeout(CALL_TIMEOUT, api.create(&PostParams::default(), object)).await {
        Ok(answer) => answer.map_err(|error| {
            Status::unavailable(format!("the API server rejected the access review: {error}"))
        }),
        Err(_) => {
            Err(Status::unavailable("the API server is not responding, so requests cannot be authorized"))
        }
    }
}
