//! Tests of Event series, against a mock API server on loopback.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;

/// Echoes each request's body, and sends its method and the Event's note to `requests`.
async fn serve(listener: TcpListener, requests: mpsc::UnboundedSender<String>) {
    while let Ok((stream, _)) = listener.accept().await {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0, "{head}");
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        let mut body = vec![0; length.parse().unwrap()];
        stream.read_exact(&mut body).await.unwrap();
        let event: Value = serde_json::from_slice(&body).unwrap();
        let method = head.split(' ').next().unwrap();
        requests.send(format!("{method} {}", event["note"].as_str().unwrap())).unwrap();
        let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        stream.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();
    }
}

#[tokio::test]
async fn an_event_joins_a_series_only_if_its_note_is_the_same() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = kube::Config::new(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap());
    let (sender, mut requests) = mpsc::unbounded_channel();
    tokio::spawn(serve(listener, sender));
    let writer = KubernetesWriter::new(Client::try_from(config).unwrap());
    for (note, method) in
        [("maxRejects failed", "POST"), ("maxDropRatio failed", "POST"), ("maxRejects failed", "PATCH")]
    {
        let event = Event {
            object: ObjectKey::new(Kind::XdpFilter, "", "edge"),
            uid: "uid".to_owned(),
            warning: true,
            reason: "RolledBack".to_owned(),
            action: "RolledBack".to_owned(),
            note: note.to_owned(),
        };
        writer.emit(&event).await.unwrap();
        assert_eq!(requests.recv().await, Some(format!("{method} {note}")));
    }
}
