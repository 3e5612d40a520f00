//! Receives the operator's notifications.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;

use serde_json::Value;
use sluice_testkit::netns::Netns;

/// Returns the bodies of the POSTs to port 8080 of the hub.
pub fn webhook(hub: &Netns) -> mpsc::Receiver<Value> {
    let listener = hub.spawn(|| TcpListener::bind("127.0.0.1:8080")).join().unwrap().unwrap();
    let (sender, bodies) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut reader = BufReader::new(stream.unwrap());
            let head: Vec<String> =
                (&mut reader).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            assert_eq!(head[0], "POST /hook HTTP/1.1");
            let mut body =
                vec![
                    0;
                    head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap()
                ];
            reader.read_exact(&mut body).unwrap();
            reader.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
            _ = sender.send(serde_json::from_slice(&body).unwrap());
        }
    });
    bodies
}
