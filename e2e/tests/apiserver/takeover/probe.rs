//! Sends datagrams to the ports of one node all the time, and records those that arrive.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex, Weak};
use std::thread::sleep;
use std::time::{Duration, Instant};

use sluice_testkit::netns::Netns;

/// No filter closes this port.
const CONTROL_PORT: u16 = 4999;
const INTERVAL: Duration = Duration::from_millis(20);
/// The payload of a datagram that must not arrive.
const GUARDED: u8 = 1;

#[derive(Default)]
pub struct Observations {
    /// The ports that must stay closed.
    pub guarded: BTreeSet<u16>,
    /// The ports that a boot may have opened. They must be closed while the node is Ready.
    pub lost: BTreeSet<u16>,
    /// Since when the node has been Ready although a lost port answers.
    pub open_and_ready_since: Option<Instant>,
    /// The ports that were closed in the last round in which the node received anything.
    pub closed: BTreeSet<u16>,
    pub guarded_datagrams: u64,
    /// The guarded ports at which a datagram has arrived.
    pub leaks: BTreeSet<u16>,
}

/// Probes until the returned value is dropped.
pub fn start(node: &Netns, address: Ipv4Addr, ports: Vec<u16>) -> Arc<Mutex<Observations>> {
    let bind_all = || {
        let mut sockets = BTreeMap::new();
        for port in ports.iter().copied().chain([CONTROL_PORT]) {
            let socket = UdpSocket::bind((address, port))?;
            socket.set_nonblocking(true)?;
            sockets.insert(port, socket);
        }
        Ok(sockets)
    };
    let receivers = node.inside(bind_all).unwrap();
    let observations = Arc::<Mutex<Observations>>::default();
    let shared = Arc::downgrade(&observations);
    std::thread::spawn(move || run(address, &receivers, &shared));
    observations
}

fn run(address: Ipv4Addr, receivers: &BTreeMap<u16, UdpSocket>, shared: &Weak<Mutex<Observations>>) {
    let sender = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    while let Some(observations) = shared.upgrade() {
        send_round(&sender, address, receivers, &mut observations.lock().unwrap());
        sleep(INTERVAL);
        receive_round(receivers, &mut observations.lock().unwrap());
    }
}

fn send_round(
    sender: &UdpSocket,
    address: Ipv4Addr,
    receivers: &BTreeMap<u16, UdpSocket>,
    seen: &mut Observations,
) {
    for port in receivers.keys() {
        let is_guarded = seen.guarded.contains(port);
        let payload = if is_guarded { GUARDED } else { 0 };
        if sender.send_to(&[payload], (address, *port)).is_ok() && is_guarded {
            seen.guarded_datagrams += 1;
        }
    }
}

fn receive_round(receivers: &BTreeMap<u16, UdpSocket>, seen: &mut Observations) {
    let mut closed: BTreeSet<u16> = receivers.keys().copied().collect();
    for (port, socket) in receivers {
        let mut payload = [0];
        while socket.recv(&mut payload).is_ok() {
            closed.remove(port);
            if payload == [GUARDED] {
                seen.leaks.insert(*port);
            }
        }
    }
    if !closed.contains(&CONTROL_PORT) {
        seen.closed = closed;
    }
}
