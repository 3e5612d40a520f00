//! Tests CA rotation as described in docs/operations/security.md.

use std::time::SystemTime;

use sluice_pki::{CertificateAuthority, KeyAndCertificate};

use super::agent::{NEW, has};
use super::operator::{Operator, filter};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_authority_takes_over_and_no_node_needs_a_token() {
    let operator = Operator::start();
    let (_, new) = CertificateAuthority::generate(SystemTime::now()).expect("an authority");
    let old = operator.authority();
    let certified = operator.port().identity(&operator.token("edge-2")).await;
    let mut agent = operator.agent("edge-1", NEW);
    operator.save("edge.yaml", &filter(1));
    has(&mut agent, &[("edge", 1)]).await;

    let operator = operator.restart_with(&beside(&old, &new)).await;
    operator.save("edge.yaml", &filter(2));
    has(&mut agent, &[("edge", 2)]).await;

    let operator = operator.restart_with(&beside(&new, &old)).await;
    operator.save("edge.yaml", &filter(3));
    has(&mut agent, &[("edge", 3)]).await;
    let renewed = operator.port().renew(&certified).await.expect("the old one's word still counts");

    let operator = operator.restart_with(&new).await;
    assert!(operator.port().sync(&renewed, "edge-2").await.is_ok());
    assert!(operator.port().sync(&certified, "edge-2").await.is_err(), "nobody vouches for it any more");
    operator.end().await;
}

/// Certifies with the first, and believes both.
fn beside(first: &KeyAndCertificate, second: &KeyAndCertificate) -> KeyAndCertificate {
    KeyAndCertificate { certificate: first.certificate.clone() + &second.certificate, key: first.key.clone() }
}
