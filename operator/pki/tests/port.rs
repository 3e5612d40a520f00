//! Tests the TLS listener and the renewal of its certificate.
#![allow(clippy::unwrap_used, reason = "a helper's panic is the test's failure")]

use std::assert_matches;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, NamedGroup, RootCertStore};
use sluice_pki::{CertificateAuthority, Credentials, KeyAndCertificate, Peer, accept, server_tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, split};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_stream::StreamExt;

const NAME: &str = "operator.example";
const LIFE: Duration = Duration::from_secs(3600);
/// The lag of the operator's clock in seconds. It starts in the past, because clients verify against the real time.
static BEHIND: AtomicU64 = AtomicU64::new(0);

fn clock() -> SystemTime {
    SystemTime::now() - Duration::from_secs(BEHIND.load(Ordering::Relaxed))
}

#[tokio::test]
async fn certificate_renewal_affects_only_new_connections() {
    BEHIND.store(40 * 60, Ordering::Relaxed);
    let authority = Arc::new(CertificateAuthority::generate(clock()).unwrap().0);
    let own = Credentials::new(authority.clone(), &[NAME.to_owned()], LIFE, clock).unwrap();
    let first_pair = own.pair();
    assert!(Arc::ptr_eq(&first_pair, &own.pair()), "the certificate is reused");
    let address = echo(own.clone()).await;

    let mut first = connect(&authority, address).await;
    assert_eq!(round_trip(&mut first, b"before").await, b"before");
    let shown = certificate(&first);
    assert_eq!(certificate(&connect(&authority, address).await), shown);
    BEHIND.store(0, Ordering::Relaxed);
    let mut second = connect(&authority, address).await;
    assert_ne!(certificate(&second), shown);
    assert!(!Arc::ptr_eq(&first_pair, &own.pair()), "the client certificate is renewed too");
    assert_eq!(round_trip(&mut first, b"after").await, b"after");
    assert_eq!(round_trip(&mut second, b"anew").await, b"anew");
    assert_matches!(Peer::from_der(&certificate(&second)), Ok(Peer::Operator(_)));
}

/// A machine may start before its clock is synchronized.
#[tokio::test]
async fn the_certificate_is_reissued_after_the_clock_is_set_back() {
    static AHEAD: AtomicU64 = AtomicU64::new(3600);
    let clock = || SystemTime::now() + Duration::from_secs(AHEAD.load(Ordering::Relaxed));
    let authority = Arc::new(CertificateAuthority::generate(SystemTime::now()).unwrap().0);
    let own = Credentials::new(authority.clone(), &[NAME.to_owned()], LIFE, clock).unwrap();
    let address = echo(own).await;
    AHEAD.store(0, Ordering::Relaxed);
    let mut stream = connect(&authority, address).await;
    assert_eq!(round_trip(&mut stream, b"hello").await, b"hello");
}

#[tokio::test]
async fn idle_clients_do_not_block_other_handshakes() {
    let authority = Arc::new(CertificateAuthority::generate(SystemTime::now()).unwrap().0);
    let own = Credentials::new(authority.clone(), &[NAME.to_owned()], LIFE, SystemTime::now).unwrap();
    let address = echo(own).await;
    let mut silent = Vec::new();
    for _ in 0..50 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    let mut stream = connect(&authority, address).await;
    assert_eq!(round_trip(&mut stream, b"hello").await, b"hello");
}

/// With TLS 1.3, a client is already sending when the server verifies its certificate.
#[tokio::test]
async fn a_rejected_client_receives_the_alert_while_it_sends() {
    let authority = Arc::new(CertificateAuthority::generate(SystemTime::now()).unwrap().0);
    let own = Credentials::new(authority.clone(), &[NAME.to_owned()], LIFE, SystemTime::now).unwrap();
    let address = echo(own).await;
    let stranger = CertificateAuthority::generate(SystemTime::now()).unwrap().0;
    let shown = stranger.issue_admin("admin", SystemTime::now()).unwrap();
    for _ in 0..20 {
        let mut stream = connect_as(&authority, address, Some(&shown)).await;
        // Wait for the alert without reading it.
        stream.get_ref().0.readable().await.unwrap();
        for _ in 0..10 {
            let written = stream.write_all(&[7; 1000]).await;
            assert!(written.is_ok(), "disconnected before the client read the alert: {written:?}");
            tokio::task::yield_now().await;
        }
        let error = stream.read(&mut [0]).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::InvalidData, "{error}");
    }
}

#[tokio::test]
async fn the_key_exchange_is_x25519_even_if_the_client_offers_p384() {
    let authority = Arc::new(CertificateAuthority::generate(SystemTime::now()).unwrap().0);
    let own = Credentials::new(authority.clone(), &[NAME.to_owned()], LIFE, SystemTime::now).unwrap();
    let stream = connect(&authority, echo(own).await).await;
    let group = stream.get_ref().1.negotiated_key_exchange_group().unwrap();
    assert_eq!(group.name(), NamedGroup::X25519);
}

async fn echo(own: Arc<Credentials>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut connections = accept(listener, server_tls(own).unwrap());
    tokio::spawn(async move {
        while let Some(Ok(stream)) = connections.next().await {
            tokio::spawn(async move {
                let (mut read, mut write) = split(stream);
                _ = copy(&mut read, &mut write).await;
            });
        }
    });
    address
}

async fn connect(authority: &CertificateAuthority, address: SocketAddr) -> TlsStream<TcpStream> {
    connect_as(authority, address, None).await
}

async fn connect_as(
    authority: &CertificateAuthority,
    address: SocketAddr,
    own: Option<&KeyAndCertificate>,
) -> TlsStream<TcpStream> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem().as_bytes()).unwrap()).unwrap();
    #[expect(deprecated, reason = "the clients of tonic use this provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots);
    let mut config = match own {
        None => config.with_no_client_auth(),
        Some(own) => {
            let chain = CertificateDer::from_pem_slice(own.certificate.as_bytes()).unwrap();
            let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap();
            config.with_client_auth_cert(vec![chain], key).unwrap()
        }
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    let tcp = TcpStream::connect(address).await.unwrap();
    let name = ServerName::try_from(NAME).unwrap();
    TlsConnector::from(Arc::new(config)).connect(name, tcp).await.unwrap()
}

fn certificate(stream: &TlsStream<TcpStream>) -> Vec<u8> {
    stream.get_ref().1.peer_certificates().unwrap()[0].to_vec()
}

async fn round_trip(stream: &mut TlsStream<TcpStream>, words: &[u8]) -> Vec<u8> {
    stream.write_all(words).await.unwrap();
    stream.flush().await.unwrap();
    let mut back = vec![0; words.len()];
    stream.read_exact(&mut back).await.unwrap();
    back
}
