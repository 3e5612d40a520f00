//! The API client for watches. A dead watch looks like a quiet cluster, so each of its steps has a timeout.

use std::time::Duration;

use http::header::{CONNECTION, HeaderValue};
use http_body_util::BodyExt;
use kube::client::ClientBuilder;
use kube::runtime::watcher;
use kube::{Client, Config};
use tower::BoxError;
use tower::timeout::TimeoutLayer;
use tower_http::map_response_body::MapResponseBodyLayer;

/// Limits the wait for a response's headers, including the client's retries. A busy API server queues a request for half as long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The server ends a watch after this many seconds. The next watch continues from the same resource version.
const WATCH_SECONDS: u32 = 30;
/// A watch that is silent for this long fails. That causes a relist, which is needed because the next server may have an older store.
/// The watcher's own timeout is two seconds longer, and would resume from the last resource version without a relist.
const READ_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 3);

/// Returns a client that opens a new connection for each request. Watches restart when connections end, so a pooled connection is
/// probably dead by then. A request on a closing connection may get neither a response nor an error.
///
/// # Errors
/// Certificates or credentials of the configuration cannot be used.
pub fn watching_client(mut config: Config) -> Result<Client, kube::Error> {
    config.headers.push((CONNECTION, HeaderValue::from_static("close")));
    config.read_timeout = Some(READ_TIMEOUT);
    let hide_sources = MapResponseBodyLayer::new(|body| BodyExt::map_err(body, interrupted_error));
    Ok(ClientBuilder::try_from(config)?
        .with_layer(&TimeoutLayer::new(RESPONSE_TIMEOUT))
        .with_layer(&hide_sources)
        .build())
}

/// Removes the error's source. If that were a closed connection, the watcher would resume from its last resource version.
fn interrupted_error(error: BoxError) -> BoxError {
    format!("the response was interrupted: {error}").into()
}

/// Watches all objects. The watches are short, so that the client soon leaves a server whose host has failed.
pub fn short_watches() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_SECONDS)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures::StreamExt;
    use futures::stream::BoxStream;
    use k8s_openapi::api::core::v1::Node;
    use kube::Api;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;

    async fn server() -> (TcpListener, Client) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        (listener, watching_client(Config::new(url.parse().unwrap())).unwrap())
    }

    async fn ask(client: Client) -> Result<String, kube::Error> {
        client.request_text(http::Request::get("/").body(Vec::new()).unwrap()).await
    }

    /// The next request, with a body of this length that begins so.
    async fn answer(listener: &TcpListener, length: usize, body: &str) -> Lines<BufReader<TcpStream>> {
        let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
        while !lines.next_line().await.unwrap().unwrap().is_empty() {}
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{body}");
        lines.get_mut().write_all(answer.as_bytes()).await.unwrap();
        lines
    }

    type Events = BoxStream<'static, watcher::Result<watcher::Event<Node>>>;

    /// A watch that has told of one object, and the server's end of it.
    async fn begun_watch() -> (Events, Lines<BufReader<TcpStream>>) {
        let (listener, client) = server().await;
        let list = r#"{"metadata": {"resourceVersion": "1"}, "items": []}"#;
        let added = r#"{"type": "ADDED", "object": {"metadata": {"resourceVersion": "2"}}}"#;
        let served = async {
            _ = answer(&listener, list.len(), list).await;
            answer(&listener, 1000, &format!("{added}\n")).await
        };
        let mut events = watcher(Api::<Node>::all(client), short_watches()).skip(2).boxed();
        let (first, open) = tokio::join!(events.next(), served);
        assert_matches!(first, Some(Ok(watcher::Event::Apply(_))));
        (events, open)
    }

    #[tokio::test]
    async fn a_watch_that_is_cut_fails() {
        let (mut events, open) = begun_watch().await;
        drop(open);
        let next = events.next().await;
        assert_matches!(next, Some(Err(watcher::Error::WatchFailed(_))));
    }

    #[tokio::test]
    async fn a_list_that_stalls_fails() {
        let (listener, client) = server().await;
        let request = http::Request::get("/").body(kube::client::Body::empty()).unwrap();
        let (head, _open) = tokio::join!(client.send(request), answer(&listener, 1000, "{"));
        tokio::time::pause();
        timeout(2 * READ_TIMEOUT, head.unwrap().collect()).await.expect("it ends").unwrap_err();
    }

    #[tokio::test]
    async fn a_watch_that_falls_silent_fails() {
        let (mut events, _open) = begun_watch().await;
        tokio::time::pause();
        let next = events.next().await;
        assert_matches!(next, Some(Err(watcher::Error::WatchFailed(_))));
    }

    #[tokio::test]
    async fn a_request_that_nobody_answers_fails() {
        let (listener, client) = server().await;
        let asked = tokio::spawn(ask(client));
        let (connection, _) = listener.accept().await.unwrap();
        connection.readable().await.unwrap();
        tokio::time::pause();
        timeout(2 * RESPONSE_TIMEOUT, asked).await.expect("it ends").unwrap().unwrap_err();
    }

    #[tokio::test]
    async fn no_connection_is_used_twice() {
        let (listener, client) = server().await;
        let asked = tokio::spawn(ask(client.clone()));
        let mut lines = answer(&listener, 0, "").await;
        asked.await.unwrap().unwrap();
        tokio::spawn(ask(client));
        assert_eq!(lines.next_line().await.unwrap(), None);
    }
}
