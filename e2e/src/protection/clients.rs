//! HTTP, DNS and UDP echo clients with many addresses, whose requests are checked one by one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_frames::clients::{DNS_PORT, ECHO_PORT, HTTP_PORT, dns_query};
use socket2::{Domain, Socket, Type};

use super::servers::{MAX_REQUEST, answer_to};
use super::{SERVER, SERVER6};
use crate::harness::fleet::Fleet;
use crate::traffic::http;

/// The addresses of the clients.
pub const NETWORK: &str = "198.18.0.0/16";
const NETWORK6: &str = "2001:db8:c::/48";
const TIMEOUT: Duration = Duration::from_secs(2);

/// When each request of one thread started, and why it failed if it did.
type Log = Arc<Mutex<Vec<(Instant, Option<String>)>>>;

/// Runs one thread per edge until it is dropped.
pub struct Clients {
    logs: Vec<Log>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Clone, Debug, Default)]
pub struct Requests {
    pub sent: usize,
    pub failures: Vec<String>,
}

/// Gives the hub the clients' addresses, and a route to the servers through each edge.
pub fn prepare(fleet: &Fleet) -> anyhow::Result<()> {
    let hub = &fleet.hub;
    hub.sysctl("net.ipv6.ip_nonlocal_bind", "1")?;
    hub.sysctl("net.ipv4.conf.all.rp_filter", "0")?;
    [NETWORK, NETWORK6]
        .into_iter()
        .try_for_each(|network| hub.ip(&["route", "add", "local", network, "dev", "lo"]).map(drop))?;
    for (number, edge) in (1..).zip(&fleet.edges) {
        hub.sysctl(&format!("net.ipv4.conf.to-{}.rp_filter", edge.name), "0")?;
        for (server, edge) in [(SERVER, format!("10.80.{number}.2")), (SERVER6, format!("fd80:{number}::2"))]
        {
            hub.ip(&["route", "add", &server.to_string(), "via", &edge, "metric", &number.to_string()])?;
        }
    }
    Ok(())
}

impl Clients {
    pub fn start(fleet: &Fleet, per_second: u32) -> Clients {
        let logs: Vec<Log> = fleet.edges.iter().map(|_| Log::default()).collect();
        let stop = Arc::<AtomicBool>::default();
        let pause = Duration::from_secs(fleet.edges.len() as u64) / per_second;
        let threads = (0u64..).zip(&fleet.edges).map(|(number, edge)| {
            let (log, stop, interface) =
                (logs[number as usize].clone(), stop.clone(), format!("to-{}", edge.name));
            fleet.hub.spawn(move || {
                let (mut random, mut due) =
                    (StdRng::seed_from_u64(u64::from(per_second) << 8 | number), Instant::now());
                while !stop.load(Ordering::Relaxed) {
                    let started = Instant::now();
                    let failure =
                        request(&interface, &mut random).err().map(|error| format!("{interface}: {error:#}"));
                    log.lock().unwrap_or_else(PoisonError::into_inner).push((started, failure));
                    // A client that has fallen behind does not catch up in a burst.
                    due = (due + pause).max(started);
                    std::thread::sleep(due.saturating_duration_since(Instant::now()));
                }
            })
        });
        Clients { threads: threads.collect(), logs, stop }
    }

    /// Returns the requests that started between `start` and now. It waits for those that are still open.
    pub fn since(&self, start: Instant) -> Requests {
        let (end, mut requests) = (Instant::now(), Requests::default());
        for (log, thread) in self.logs.iter().zip(&self.threads) {
            let log = || log.lock().unwrap_or_else(PoisonError::into_inner);
            while log().last().is_none_or(|(at, _)| *at < end) && !thread.is_finished() {
                std::thread::sleep(Duration::from_millis(5));
            }
            for (_, failure) in log().iter().filter(|(at, _)| (start..end).contains(at)) {
                requests.sent += 1;
                requests.failures.extend(failure.clone());
            }
        }
        requests
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| _ = thread.join());
    }
}

/// A quarter of the requests use IPv6.
fn request(interface: &str, random: &mut StdRng) -> anyhow::Result<()> {
    let host: u16 = random.random_range(1..u16::MAX);
    let (source, server): (IpAddr, _) = match random.random_ratio(1, 4) {
        true => (Ipv6Addr::new(0x2001, 0xdb8, 0xc, host, 0, 0, 0, 1).into(), SERVER6),
        false => (Ipv4Addr::from(0xc612_0000 | u32::from(host)).into(), SERVER),
    };
    let port = [HTTP_PORT, DNS_PORT, ECHO_PORT][random.random_range(0..3)];
    let (server, hops) = (SocketAddr::new(server, port), random.random_range(44..=60));
    let socket = Socket::new(
        Domain::for_address(server),
        if port == HTTP_PORT { Type::STREAM } else { Type::DGRAM },
        None,
    )?;
    if server.is_ipv4() {
        socket.set_ttl_v4(hops)?
    } else {
        socket.set_unicast_hops_v6(hops)?
    }
    socket.bind_device(Some(interface.as_bytes()))?;
    socket.bind(&SocketAddr::new(source, 0).into())?;
    let exchange = || {
        if port == HTTP_PORT {
            socket.connect_timeout(&server.into(), TIMEOUT)?;
            return http::get(socket.into()).map(drop);
        }
        let bytes = (0..random.random_range(16..=MAX_REQUEST)).map(|_| random.random()).collect();
        let (request, socket) =
            (if port == DNS_PORT { dns_query(random.random()) } else { bytes }, UdpSocket::from(socket));
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.connect(server)?;
        socket.send(&request)?;
        let mut answer = [0; MAX_REQUEST];
        let length = socket.recv(&mut answer)?;
        anyhow::ensure!(answer[..length] == answer_to(port, &request), "a wrong answer");
        Ok(())
    };
    exchange().map_err(|error| error.context(format!("{source} to {server}")))
}
