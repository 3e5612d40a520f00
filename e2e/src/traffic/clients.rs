//! HTTP clients of a load-balanced page.
//!
//! Each client keeps its source port, and therefore its backend for as long as that backend is up.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use sluice_testkit::netns::Netns;
use socket2::{Domain, Socket, Type};

use crate::traffic::http;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Clients that send requests in round-robin order until this value is dropped.
pub struct Clients {
    log: Arc<Mutex<Log>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Clone, Debug, Default)]
pub struct Log {
    /// The number of responses from each backend.
    pub answers: BTreeMap<String, u64>,
    pub failures: Vec<Failure>,
    /// The backend that last answered each client port.
    last_backends: BTreeMap<u16, String>,
}

#[derive(Clone, Debug)]
pub struct Failure {
    pub at: Instant,
    /// The backend that last answered this client.
    pub backend: Option<String>,
    pub why: String,
}

impl Log {
    /// Returns the number of clients of each backend.
    pub fn clients(&self) -> BTreeMap<&str, usize> {
        let mut clients = BTreeMap::new();
        for backend in self.last_backends.values() {
            *clients.entry(backend.as_str()).or_default() += 1;
        }
        clients
    }

    pub fn failures_of_others(&self, than: &str) -> Vec<&Failure> {
        self.failures.iter().filter(|failure| failure.backend.as_deref() != Some(than)).collect()
    }
}

impl Clients {
    /// Starts one client per source port. `pause` separates consecutive requests, across all clients.
    pub fn start(netns: &Netns, to: SocketAddr, ports: Range<u16>, pause: Duration) -> Clients {
        let (log, stop) = (Arc::new(Mutex::new(Log::default())), Arc::new(AtomicBool::new(false)));
        let (written, stopped) = (log.clone(), stop.clone());
        let thread = netns.spawn(move || {
            for client in ports.cycle() {
                if stopped.load(Ordering::Relaxed) {
                    return;
                }
                let answer = ask(to, client);
                write(&written).add(client, answer);
                std::thread::sleep(pause);
            }
        });
        Clients { log, stop, thread: Some(thread) }
    }

    pub fn log(&self) -> Log {
        write(&self.log).clone()
    }

    /// Returns the log and resets it, except for each client's last backend.
    pub fn take(&self) -> Log {
        let mut log = write(&self.log);
        let last_backends = log.last_backends.clone();
        std::mem::replace(&mut *log, Log { last_backends, ..Log::default() })
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Log {
    fn add(&mut self, client: u16, answer: anyhow::Result<String>) {
        match answer {
            Ok(backend) => {
                *self.answers.entry(backend.clone()).or_default() += 1;
                self.last_backends.insert(client, backend);
            }
            Err(error) => {
                let (backend, why) = (self.last_backends.get(&client).cloned(), format!("{error:#}"));
                self.failures.push(Failure { at: Instant::now(), backend, why });
            }
        }
    }
}

/// Sends one request from `port`, and returns the backend's name.
pub fn ask(to: SocketAddr, port: u16) -> anyhow::Result<String> {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::new(any, port).into())?;
    socket.connect_timeout(&to.into(), TIMEOUT)?;
    http::get(socket.into())
}

fn write(log: &Mutex<Log>) -> MutexGuard<'_, Log> {
    log.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}
