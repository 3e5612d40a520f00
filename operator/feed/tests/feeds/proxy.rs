//! Feeds through a proxy. The proxy and every target are servers of the test.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use sluice_feed::{FeedState, Fetcher, Proxies, Targets, fetch_once};
use sluice_plan::FeedTarget;
use sluice_policy::Feed;
use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::server::{Server, ok, read_head, status};
use crate::{LIST, entries, fault, feed, only};

/// A proxy that records each request and connects it to one server, whatever the request names.
struct Proxy {
    address: SocketAddr,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    async fn to(server: &Server) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let proxy = Proxy { address: listener.local_addr().expect("bound"), heads: Arc::default() };
        let (heads, upstream) = (proxy.heads.clone(), server.address);
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let Some(head) = read_head(&mut client).await else { continue };
                heads.lock().expect("not poisoned").push(head.clone());
                let mut server = TcpStream::connect(upstream).await.expect("the test's server");
                let written = match head.starts_with("CONNECT ") {
                    true => client.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").await,
                    false => server.write_all(head.as_bytes()).await,
                };
                written.expect("an open connection");
                tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
            }
        });
        proxy
    }

    fn heads(&self) -> Vec<String> {
        self.heads.lock().expect("not poisoned").clone()
    }

    fn requests(&self) -> Vec<String> {
        self.heads().iter().filter_map(|head| Some(head.split_once(" HTTP/1.1")?.0.to_owned())).collect()
    }
}

async fn fetch(server: &Server, url: &str, variables: &[(&str, &str)], targets: &Targets) -> FeedState {
    let variable = |name: &str| variables.iter().find(|pair| pair.0 == name).map(|pair| pair.1.to_owned());
    let fetcher = Fetcher::new(server.authority.clone(), Proxies::from_variables(variable));
    let feed = Feed { url: url.to_owned(), ..feed(server, "/") };
    fetch_once(&fetcher, &feed, &FeedState::default(), targets, 0).await
}

fn trusting_localhost(port: u16) -> Targets {
    let target =
        FeedTarget { host: Some("localhost".to_owned()), ports: vec![port], ..FeedTarget::default() };
    Targets { allowed: vec![target], ..Targets::default() }
}

#[tokio::test]
async fn https_is_tunnelled_to_the_checked_address_and_credentials_reach_only_the_proxy() {
    let server = Server::https(|_| ok(LIST, &[])).await;
    let proxy = Proxy::to(&server).await;
    let url = format!("https://localhost:{}/list", server.address.port());
    let variable = format!("http://user:secret@{}", proxy.address);
    let known = fetch(&server, &url, &[("https_proxy", &variable)], &only(server.address)).await;
    assert_eq!((entries(&known), fault(&known)), (Some(4), "none"));
    assert_eq!(proxy.requests(), [format!("CONNECT {}", server.address)]);
    assert!(proxy.heads()[0].contains("proxy-authorization: Basic dXNlcjpzZWNyZXQ="), "{:?}", proxy.heads());
    assert!(!server.asked.lock().expect("not poisoned")[0].contains("authorization"));

    let exempt = [("https_proxy", variable.as_str()), ("NO_PROXY", "localhost")];
    assert_eq!(entries(&fetch(&server, &url, &exempt, &only(server.address)).await), Some(4));
    assert_eq!(proxy.requests().len(), 1);
}

#[tokio::test]
async fn the_proxy_gets_a_name_only_if_feed_targets_trusts_it() {
    let server = Server::http(|_| ok(LIST, &[])).await;
    let proxy = Proxy::to(&server).await;
    let (address, port, variable) = (server.address, server.address.port(), proxy.address.to_string());
    let (by_address, by_name) = (format!("http://{address}/list"), format!("http://localhost:{port}/list"));
    for (url, targets) in
        [(&by_address, only(address)), (&by_name, only(address)), (&by_name, trusting_localhost(port))]
    {
        let known = fetch(&server, url, &[("HTTP_PROXY", &variable)], &targets).await;
        assert_eq!((entries(&known), fault(&known)), (Some(4), "none"), "{url}");
    }
    assert_eq!(
        proxy.requests(),
        [format!("GET {by_address}"), format!("CONNECT {address}"), format!("GET {by_name}")]
    );
    assert_eq!(
        entries(&fetch(&server, &by_name, &[], &trusting_localhost(port)).await),
        Some(4),
        "without a proxy"
    );
}

#[tokio::test]
async fn the_proxy_is_never_asked_for_a_forbidden_address() {
    let internal = Server::http(|_| ok(LIST, &[])).await;
    let forbidden = format!("http://localhost:{}/", internal.address.port());
    let location = format!("location: {forbidden}");
    let server = Server::http(move |_| status("302 Found", &[&location])).await;
    let proxy = Proxy::to(&server).await;
    let variable = proxy.address.to_string();
    let redirecting = format!("http://{}/", server.address);
    for (url, targets) in [
        (forbidden.clone(), only(server.address)),
        (forbidden, trusting_localhost(server.address.port())),
        (format!("https://{}/", internal.address), only(server.address)),
        (format!("http://{}/", proxy.address), only(server.address)),
        (redirecting.clone(), only(server.address)),
    ] {
        let known =
            fetch(&server, &url, &[("HTTP_PROXY", &variable), ("HTTPS_PROXY", &variable)], &targets).await;
        assert!(fault(&known).contains("a loopback address"), "{url}: {}", fault(&known));
    }
    assert_eq!((proxy.requests(), internal.requests()), (vec![format!("GET {redirecting}")], 0));
}

#[tokio::test]
async fn a_refusing_proxy_is_reported_and_not_bypassed() {
    let server = Server::https(|_| ok(LIST, &[])).await;
    let url = format!("https://localhost:{}/list", server.address.port());
    for (answer, fix) in [
        ("403 Forbidden", "add {host: localhost} to feedTargets"),
        ("407 Proxy Authentication Required", "user and password"),
    ] {
        let proxy = Server::http(move |_| status(answer, &[])).await;
        let variable = format!("http://user:secret@{}", proxy.address);
        let known = fetch(&server, &url, &[("HTTPS_PROXY", &variable)], &only(server.address)).await;
        let message = fault(&known);
        assert!(
            message.contains(answer) && message.contains(fix) && !message.contains("secret"),
            "{message}"
        );
    }
    assert_eq!(server.requests(), 0);
}
