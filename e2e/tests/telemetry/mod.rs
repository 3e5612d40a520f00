//! Tests the logs, traces and health probes of running operators and agents.
//!
//! Needs root.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod collector;
mod levels;
mod probes;
mod traces;

use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_testkit::netns::Netns;

const PATIENCE: Duration = Duration::from_secs(20);

/// Returns a filter that drops a UDP port on every node.
fn filter(port: u16) -> String {
    format!(
        "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {{name: edge}}
spec:
  interfaces: {{names: [eth0]}}
  rules: [{{name: flood, action: Drop, match: {{protocols: [UDP], destinationPorts: [\"{port}\"]}}}}]
"
    )
}

/// Builds a one-node fleet without starting it.
fn fleet(prefix: &str, directory: &Path) -> Fleet {
    let fleet = Fleet::build(Options::unique(prefix, 1, directory)).unwrap();
    fleet.write_policy("edge.yaml", &filter(5353)).unwrap();
    fleet
}

/// Requests a path on the namespace's loopback address, and returns the raw HTTP response.
fn page(netns: &Netns, port: u16, path: &'static str) -> Option<String> {
    let asked = netns.spawn(move || {
        use std::io::{Read, Write};
        let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        stream.set_read_timeout(Some(PATIENCE)).ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        Some(answer)
    });
    asked.join().unwrap()
}
