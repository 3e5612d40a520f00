//! HTTP client that keeps requesting a node's page during the flood.

use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use sluice_e2e::traffic::http;
use sluice_testkit::netns::Netns;

/// Sends requests until it is dropped.
pub struct HttpClient {
    answered: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
}

impl HttpClient {
    pub fn start(hub: &Netns, address: String) -> HttpClient {
        let (answered, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let (counted, stopped) = (answered.clone(), stop.clone());
        hub.spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                if TcpStream::connect(&address).map_err(anyhow::Error::from).and_then(http::get).is_ok() {
                    counted.fetch_add(1, Ordering::Relaxed);
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        HttpClient { answered, stop }
    }

    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }
}

impl Drop for HttpClient {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
