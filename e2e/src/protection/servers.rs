//! The HTTP, DNS and UDP echo servers of one edge.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use nix::sys::socket::{setsockopt, sockopt::RcvBufForce};
use sluice_frames::clients::{DNS_PORT, ECHO_PORT, HTTP_PORT};
use sluice_testkit::netns::Netns;

use super::{SERVER, SERVER6};
use crate::traffic::http;

/// Requests are shorter. The servers ignore longer datagrams, as a real service ignores what it cannot parse.
pub const MAX_REQUEST: usize = 200;
/// Holds a flood until it is mitigated, so that lost requests can be blamed on the mitigation alone.
const RECEIVE_BUFFER: usize = 64 << 20;

/// The UDP servers stop on drop. The HTTP server runs until the process exits.
pub struct Servers(Arc<AtomicBool>);

impl Servers {
    pub fn start(netns: &Netns) -> anyhow::Result<Servers> {
        netns.ip(&["address", "add", &format!("{SERVER}/32"), "dev", "lo"])?;
        netns.ip(&["address", "add", &format!("{SERVER6}/128"), "dev", "lo", "nodad"])?;
        netns.spawn(|| http::serve(HTTP_PORT, "edge"));
        let stop = Arc::new(AtomicBool::new(false));
        for address in [SERVER, SERVER6]
            .into_iter()
            .flat_map(|host| [DNS_PORT, ECHO_PORT].map(|port| SocketAddr::new(host, port)))
        {
            let socket =
                netns.spawn(move || UdpSocket::bind(address)).join().ok().context("binding panicked")??;
            setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER)?;
            socket.set_read_timeout(Some(Duration::from_millis(500)))?;
            let stop = stop.clone();
            std::thread::spawn(move || answer(&socket, address.port(), &stop));
        }
        Ok(Servers(stop))
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns the answer to a request: its echo, or for DNS the question with "no such name".
pub fn answer_to(port: u16, request: &[u8]) -> Vec<u8> {
    let mut answer = request.to_vec();
    if let Some(flags) = answer.get_mut(2..4).filter(|_| port == DNS_PORT) {
        flags.copy_from_slice(&[0x81, 0x83]);
    }
    answer
}

fn answer(socket: &UdpSocket, port: u16, stop: &AtomicBool) {
    let mut buffer = [0; MAX_REQUEST + 1];
    while !stop.load(Ordering::Relaxed) {
        if let Ok((length @ ..=MAX_REQUEST, client)) = socket.recv_from(&mut buffer) {
            // The client notices an answer that is not sent.
            _ = socket.send_to(&answer_to(port, &buffer[..length]), client);
        }
    }
}
