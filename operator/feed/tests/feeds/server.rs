//! A server on loopback that answers each request with the exact bytes that the test specifies.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use rcgen::{CertificateParams, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// Maps a request head to the response bytes. `None` keeps the client waiting.
type Answer = dyn Fn(&str) -> Option<Vec<u8>> + Send + Sync;

pub struct Server {
    pub address: SocketAddr,
    /// Heads of the requests so far.
    pub asked: Arc<Mutex<Vec<String>>>,
    /// The CA certificate, if the server uses TLS.
    pub authority: Option<CertificateDer<'static>>,
}

impl Server {
    pub async fn http(answer: impl Fn(&str) -> Option<Vec<u8>> + Send + Sync + 'static) -> Server {
        Server::start(None, Arc::new(answer)).await
    }

    /// Serves a certificate for `localhost` from a new CA.
    pub async fn https(answer: impl Fn(&str) -> Option<Vec<u8>> + Send + Sync + 'static) -> Server {
        let (config, authority) = tls();
        let server = Server::start(Some(TlsAcceptor::from(Arc::new(config))), Arc::new(answer)).await;
        Server { authority: Some(authority), ..server }
    }

    async fn start(tls: Option<TlsAcceptor>, answer: Arc<Answer>) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let asked = Arc::new(Mutex::new(Vec::new()));
        let heads = asked.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (answer, heads, tls) = (answer.clone(), heads.clone(), tls.clone());
                tokio::spawn(async move {
                    match tls {
                        None => serve(stream, &answer, &heads).await,
                        Some(tls) => {
                            if let Ok(stream) = tls.accept(stream).await {
                                serve(stream, &answer, &heads).await;
                            }
                        }
                    }
                });
            }
        });
        Server { address, asked, authority: None }
    }

    pub fn requests(&self) -> usize {
        self.asked.lock().expect("not poisoned").len()
    }
}

async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    answer: &Arc<Answer>,
    heads: &Mutex<Vec<String>>,
) {
    let Some(head) = read_head(&mut stream).await else { return };
    heads.lock().expect("not poisoned").push(head.clone());
    match answer(&head) {
        Some(bytes) => {
            let _ = stream.write_all(&bytes).await;
            let _ = stream.shutdown().await;
        }
        None => std::future::pending().await,
    }
}

/// Reads a request up to its empty line; `None` if the client closes the connection first.
pub async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    Some(String::from_utf8(head).expect("a head is text"))
}

fn tls() -> (ServerConfig, CertificateDer<'static>) {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let authority = params.self_signed(&key).expect("a certificate");
    let issuer = Issuer::new(params, key);
    let own = KeyPair::generate().expect("a key");
    let leaf = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    let leaf = leaf.signed_by(&own, &issuer).expect("a certificate");
    let key = PrivateKeyDer::try_from(own.serialize_der()).expect("a key");
    #[expect(deprecated, reason = "deny.toml says why the provider is ring")]
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring has the default versions")
        .with_no_client_auth()
        .with_single_cert(vec![leaf.der().clone()], key)
        .expect("a certificate with its key");
    (config, authority.der().clone())
}

/// Builds a complete 200 response with a body and additional headers.
pub fn ok(body: impl AsRef<[u8]>, headers: &[&str]) -> Option<Vec<u8>> {
    let body = body.as_ref();
    let headers: String = headers.iter().map(|line| format!("{line}\r\n")).collect();
    let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n{headers}\r\n", body.len());
    Some([head.as_bytes(), body].concat())
}

pub fn status(line: &str, headers: &[&str]) -> Option<Vec<u8>> {
    let headers: String = headers.iter().map(|line| format!("{line}\r\n")).collect();
    Some(format!("HTTP/1.1 {line}\r\ncontent-length: 0\r\n{headers}\r\n").into_bytes())
}
