//! Injects network faults between an agent and its operator with a userspace TCP relay and a tc program that drops packets.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use sluice_testkit::netns::Netns;

/// The one-way delay of a slow relay. A round trip takes twice as long.
pub const DELAY: Duration = Duration::from_millis(2_500);

/// Relays the connections to its port for as long as the test runs.
pub struct Relay {
    pub address: SocketAddr,
    is_slow: Arc<AtomicBool>,
    connections: Arc<Mutex<Vec<TcpStream>>>,
}

impl Relay {
    /// Listens in `netns` on a free port of `to`'s address, and forwards to `to`.
    pub fn start(netns: &Netns, to: SocketAddr) -> Relay {
        let (is_slow, connections) = (Arc::<AtomicBool>::default(), Arc::<Mutex<Vec<TcpStream>>>::default());
        let (ready, bound) = channel();
        let (slow, all) = (is_slow.clone(), connections.clone());
        netns.spawn(move || {
            let listener = TcpListener::bind((to.ip(), 0)).unwrap();
            ready.send(listener.local_addr().unwrap()).unwrap();
            for agent in listener.incoming() {
                let (agent, operator) = (agent.unwrap(), TcpStream::connect(to));
                // The connection is refused while the operator is down.
                let Ok(operator) = operator else { continue };
                let clone = |stream: &TcpStream| stream.try_clone().unwrap();
                all.lock().unwrap().extend([clone(&agent), clone(&operator)]);
                pass(clone(&agent), clone(&operator), slow.clone());
                pass(operator, agent, slow.clone());
            }
        });
        Relay { address: bound.recv().unwrap(), is_slow, connections }
    }

    pub fn slow_down(&self) {
        self.is_slow.store(true, Ordering::SeqCst);
    }

    /// Closes all open connections.
    pub fn cut(&self) {
        for connection in self.connections.lock().unwrap().drain(..) {
            _ = connection.shutdown(Shutdown::Both);
        }
    }
}

/// Forwards one direction of a connection, including its close.
fn pass(mut from: TcpStream, mut to: TcpStream, is_slow: Arc<AtomicBool>) {
    let (queue, read) = channel();
    to.set_nodelay(true).unwrap();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let length = from.read(&mut buffer).unwrap_or(0);
            let ended = queue.send((Instant::now(), buffer[..length].to_vec())).is_err();
            if length == 0 || ended {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (at, bytes) in read {
            if is_slow.load(Ordering::SeqCst) {
                thread::sleep((at + DELAY).saturating_duration_since(Instant::now()));
            }
            if bytes.is_empty() || to.write_all(&bytes).is_err() {
                _ = to.shutdown(Shutdown::Both);
                return;
            }
        }
    });
}

/// Loss probabilities, as fractions of `u32::MAX`.
pub const NONE: u32 = 0;
pub const THREE_OF_TEN: u32 = u32::MAX / 10 * 3;
pub const ALL: u32 = u32::MAX;

/// Two interfaces that can drop outgoing TCP packets.
pub struct FaultyLink([(Netns, String); 2]);

impl FaultyLink {
    /// Call this before traffic starts, because adding a clsact qdisc discards an interface's queued packets.
    pub fn new(ends: [(&Netns, String); 2]) -> FaultyLink {
        for (netns, interface) in &ends {
            tc(netns, &["qdisc", "add", "dev", interface, "clsact"]);
        }
        let link = FaultyLink(ends.map(|(netns, interface)| (Netns::existing(netns.name()), interface)));
        link.set_loss(NONE);
        link
    }

    /// Limits each direction to `rate`, in tc's syntax.
    pub fn limit_rate(&self, rate: &str) {
        for (netns, interface) in &self.0 {
            let bucket = ["tbf", "rate", rate, "burst", "8k", "latency", "50ms"];
            tc(netns, &[&["qdisc", "add", "dev", interface, "root"], &bucket[..]].concat());
        }
    }

    pub fn set_loss(&self, share: u32) {
        // ldb [protocol]; jeq #TCP, 0, 2; ld #random; jgt #share, 0, 1; ret TC_ACT_OK; ret TC_ACT_SHOT
        let program = format!("6,48 0 0 23,21 0 2 6,32 0 0 4294963256,37 0 1 {share},6 0 0 0,6 0 0 2");
        for (netns, interface) in &self.0 {
            let place = ["filter", "replace", "dev", interface, "egress", "pref", "1", "handle", "1"];
            tc(netns, &[&place[..], &["bpf", "direct-action", "bytecode", &program]].concat());
        }
    }
}

fn tc(netns: &Netns, arguments: &[&str]) {
    let status = netns.command("tc").args(arguments).status().unwrap();
    assert!(status.success(), "tc {}", arguments.join(" "));
}
