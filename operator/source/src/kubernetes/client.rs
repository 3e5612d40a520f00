//! The way to the API server for watches. Nobody waits for what a watch says, so one that is dead looks like a quiet cluster:
//! each step of it has a limit.

use std::time::Duration;

use http::header::{CONNECTION, HeaderValue};
use http_body_util::BodyExt;
use kube::client::ClientBuilder;
use kube::runtime::watcher;
use kube::{Client, Config};
use tower::BoxError;
use tower::timeout::TimeoutLayer;
use tower_http::map_response_body::MapResponseBodyLayer;

/// For the head of an answer, with the client's own retries. A busy API server keeps a request in its queue for half of this.
const ANSWER: Duration = Duration::from_secs(30);
/// After so many seconds the server ends a watch, and the next goes on from there.
const WATCH_SECONDS: u32 = 30;
/// One that it does not end is an error after this, so that all is listed anew: the next server may have an older store. Two seconds
/// later the watcher would go on from the version that it knew, and not say so.
const SILENCE: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 3);

/// A client with a new connection for each request. Watches begin anew at the moment when connections end: one that was kept is
/// likely dead then, and a request that is handed to it while it closes may get neither answer nor error.
///
/// # Errors
/// Certificates or credentials of the configuration cannot be used.
pub fn watching_client(mut config: Config) -> Result<Client, kube::Error> {
    config.headers.push((CONNECTION, HeaderValue::from_static("close")));
    config.read_timeout = Some(SILENCE);
    let cuts = MapResponseBodyLayer::new(|body| BodyExt::map_err(body, broke_off));
    Ok(ClientBuilder::try_from(config)?.with_layer(&TimeoutLayer::new(ANSWER)).with_layer(&cuts).build())
}

/// Without its cause: where that is a connection that closed, the watcher would go on from the version that it knew, too.
fn broke_off(error: BoxError) -> BoxError {
    format!("the response was interrupted: {error}").into()
}

/// Of all objects, in watches so short that a server whose host is lost is soon left.
pub fn short_watches() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_SECONDS)
}

#[cfg(test)]
mod tests {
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
        assert!(matches!(first, Some(Ok(watcher::Event::Apply(_)))), "{first:?}");
        (events, open)
    }

    #[tokio::test]
    async fn a_watch_that_is_cut_fails() {
        let (mut events, open) = begun_watch().await;
        drop(open);
        let next = events.next().await;
        assert!(matches!(next, Some(Err(watcher::Error::WatchFailed(_)))), "{next:?}");
    }

    #[tokio::test]
    async fn a_list_that_stalls_fails() {
        let (listener, client) = server().await;
        let request = http::Request::get("/").body(kube::client::Body::empty()).unwrap();
        let (head, _open) = tokio::join!(client.send(request), answer(&listener, 1000, "{"));
        tokio::time::pause();
        timeout(2 * SILENCE, head.unwrap().collect()).await.expect("it ends").unwrap_err();
    }

    #[tokio::test]
    async fn a_watch_that_falls_silent_fails() {
        let (mut events, _open) = begun_watch().await;
        tokio::time::pause();
        let next = events.next().await;
        assert!(matches!(next, Some(Err(watcher::Error::WatchFailed(_)))), "{next:?}");
    }

    #[tokio::test]
    async fn a_request_that_nobody_answers_fails() {
        let (listener, client) = server().await;
        let asked = tokio::spawn(ask(client));
        let (connection, _) = listener.accept().await.unwrap();
        connection.readable().await.unwrap();
        tokio::time::pause();
        timeout(2 * ANSWER, asked).await.expect("it ends").unwrap().unwrap_err();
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
