//! HTTP, TLS, gRPC and UDP probes against servers on the loopback interface.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use sluice_health::{Check, Route};
use sluice_plan::Probe;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Identity, Server, ServerTlsConfig};
use tonic_health::ServingStatus;

use crate::{PATIENCE, SHORT, assert_fails, check, http, outcome, udp};

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    (listener, address)
}

async fn direct(probe: Probe, address: SocketAddr) -> Result<(), String> {
    outcome(check(probe, Route::Direct(address)), None).await
}

/// Answers one request, waits until the client closes, and returns the request.
async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &str) -> String {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        request.push(stream.read_u8().await.expect("a request"));
    }
    stream.write_all(response.as_bytes()).await.expect("written");
    stream.flush().await.expect("flushed");
    let closed = timeout(PATIENCE, stream.read_to_end(&mut request)).await;
    closed.expect("the client closes").expect("without a reset");
    String::from_utf8(request).expect("text")
}

async fn get(response: &str) -> (Result<(), String>, String) {
    let (listener, address) = listen().await;
    let server = async { respond(listener.accept().await.expect("a client").0, response).await };
    tokio::join!(direct(http("/healthz?full=1", false), address), server)
}

#[tokio::test]
async fn http_passes_with_a_status_from_200_to_399() {
    let (result, request) = get("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
    assert_eq!(result, Ok(()));
    assert!(request.starts_with("GET /healthz?full=1 HTTP/1.1\r\nHost: 127.0.0.1:"), "{request}");
    assert!(!request.contains("Connection"), "{request}");
    assert_eq!(get("HTTP/1.1 399 X\r\n\r\na body without an end").await.0, Ok(()));
    assert_fails(get("HTTP/1.1 400 X\r\nContent-Length: 0\r\n\r\n").await.0, "status 400");
    assert_fails(get("HTTP/1.1 503 X\r\nContent-Length: 0\r\n\r\n").await.0, "status 503");
    assert_fails(get("SSH-2.0-OpenSSH\r\n").await.0, "GET /healthz?full=1 failed: invalid HTTP");
}

#[tokio::test]
async fn https_accepts_any_certificate_and_sends_the_host_as_sni() {
    let own = rcgen::generate_simple_self_signed(["other.example".to_owned()]).expect("a certificate");
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    #[expect(deprecated, reason = "deny.toml says why the provider is ring")]
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
    let config = builder.with_single_cert(vec![own.cert.der().clone()], key.into()).expect("a configuration");
    let (listener, address) = listen().await;
    let server = async {
        let stream = listener.accept().await.expect("a client").0;
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await.expect("a handshake");
        assert_eq!(stream.get_ref().1.server_name(), Some("shop.example"));
        respond(stream, "HTTP/1.1 204 X\r\n\r\n").await
    };
    let probe = Probe::Http { path: "/".into(), host: "shop.example:8443".into(), tls: true };
    let (result, request) = tokio::join!(direct(probe, address), server);
    assert_eq!(result, Ok(()));
    assert!(request.contains("Host: shop.example:8443\r\n"), "{request}");
}

#[tokio::test]
async fn grpc_passes_only_for_a_serving_service() {
    for tls in [false, true] {
        let (reporter, service) = tonic_health::server::health_reporter();
        reporter.set_service_status("down", ServingStatus::NotServing).await;
        let mut server = Server::builder();
        if tls {
            let own =
                rcgen::generate_simple_self_signed(["other.example".to_owned()]).expect("a certificate");
            let identity = Identity::from_pem(own.cert.pem(), own.signing_key.serialize_pem());
            server = server.tls_config(ServerTlsConfig::new().identity(identity)).expect("TLS");
        }
        let (listener, address) = listen().await;
        tokio::spawn(server.serve_with_incoming(service, TcpListenerStream::new(listener)));
        let ask = |service: &str| direct(Probe::Grpc { service: service.into(), tls }, address);
        assert_eq!(ask("").await, Ok(()));
        assert_fails(ask("down").await, "returned NOT_SERVING");
        assert_fails(ask("missing").await, "does not know the service \"missing\"");
    }
}

#[tokio::test]
async fn a_silent_server_times_out_and_its_connection_is_closed() {
    let cases = [
        (http("/", false), "GET / got no response within 300 ms"),
        (http("/", true), "the TLS handshake did not finish within 300 ms"),
        (Probe::Grpc { service: String::new(), tls: false }, "got no response within 300 ms"),
    ];
    for (probe, expected) in cases {
        let (listener, address) = listen().await;
        let check = Check { timeout: SHORT, ..check(probe, Route::Direct(address)) };
        assert_fails(outcome(check, None).await, expected);
        let mut stream = listener.accept().await.expect("a client").0;
        timeout(PATIENCE, stream.read_to_end(&mut Vec::new())).await.expect(expected).expect("closed");
    }
}

#[tokio::test]
async fn udp_needs_a_reply_with_the_expected_bytes() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("bound");
    let echo = tokio::spawn(async move {
        let mut buffer = [0; 64];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            socket.send_to(&buffer[..length], client).await.expect("sent");
        }
    });
    assert_eq!(direct(udp(""), address).await, Ok(()));
    assert_eq!(direct(udp("you"), address).await, Ok(()));
    assert_fails(direct(udp("yes"), address).await, "does not contain \"yes\"");
    echo.abort();
    echo.await.expect_err("aborted");
    assert_fails(direct(udp(""), address).await, "refused");
}
