//! Tests impersonation and CLI users who authenticate with a client certificate instead of a token.

use std::time::SystemTime;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde_json::{Value, json};
use sluice_e2e::harness::client_certificate::ClientCertificate;
use sluice_pki::crypto_provider;
use sluice_pki::user_proof;
use sluice_proto::v1::ListRequest;
use sluice_proto::v1::admin_client::AdminClient;
use sluice_testkit::process::eventually;
use tonic::metadata::BinaryMetadataValue;
use tonic::{Code, Request, Status};

use super::PATIENCE;
use super::server::{Operator, Server};

/// Lists the nodes as the holder of `user`, optionally impersonating a `UserInfo`.
pub fn list_nodes(
    operator: &Operator,
    user: &ClientCertificate,
    impersonate: Option<Value>,
) -> Result<(), Status> {
    let key =
        crypto_provider().key_provider.load_private_key(PrivateKeyDer::from_pem_file(&user.key).unwrap());
    let identity =
        CertifiedKey::new(vec![CertificateDer::from_pem_file(&user.certificate).unwrap()], key.unwrap());
    let proof = user_proof::sign(&identity, &operator.ca, SystemTime::now()).unwrap();
    let mut request = Request::new(ListRequest::default());
    request.metadata_mut().insert_bin(user_proof::HEADER, BinaryMetadataValue::from_bytes(&proof));
    if let Some(target) = impersonate {
        let target = BinaryMetadataValue::from_bytes(target.to_string().as_bytes());
        request.metadata_mut().insert_bin("sluice-impersonate-bin", target);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        AdminClient::new(operator.channel(None).await).list_nodes(request).await.map(drop)
    })
}

pub fn certificate_users_have_exactly_their_own_permissions(server: &Server, operator: &Operator) {
    let issue = |ca, user, group| {
        ClientCertificate::issue(&server.cluster, ca, user, group, server.directory.path()).unwrap()
    };
    let rejected = |user: &ClientCertificate, impersonate, code, expected: &str| {
        let status = list_nodes(operator, user, impersonate).expect_err(expected);
        assert!(status.code() == code && status.message().contains(expected), "{status}");
    };
    server.kubectl(&[
        "create",
        "clusterrolebinding",
        "viewers",
        "--clusterrole=sluice-view",
        "--group=viewers",
    ]);
    let (viewer, guest) = (issue("ca", "vera", "viewers"), issue("ca", "gus", "guests"));
    // The API server may apply a new binding a moment late.
    eventually(PATIENCE, || Ok(list_nodes(operator, &viewer, None).ok()))
        .unwrap_or_else(|_| list_nodes(operator, &viewer, None).unwrap());
    rejected(&guest, None, Code::PermissionDenied, "gus may not list xdpnodes");
    let foreign = issue("front-proxy-ca", "fred", "viewers");
    rejected(&foreign, None, Code::Unauthenticated, "client CA does not accept");

    let administrator = ClientCertificate::of_administrator(&server.cluster);
    let as_viewer = json!({"username": "vera", "groups": ["viewers"]});
    list_nodes(operator, &administrator, None).unwrap();
    list_nodes(operator, &administrator, Some(as_viewer.clone())).unwrap();
    rejected(
        &administrator,
        Some(json!({"username": "gus"})),
        Code::PermissionDenied,
        "gus may not list xdpnodes",
    );
    rejected(&guest, Some(as_viewer), Code::PermissionDenied, "gus may not impersonate users vera");
}
