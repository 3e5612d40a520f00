//! Sets up the flooded host: its address, the filter under test, and the application that reads the probes.

use std::io::ErrorKind;
use std::net::UdpSocket;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::sys::socket::{setsockopt, sockopt};
use sluice_datapath::bench::attach;
use sluice_e2e::oracle::Node;
use sluice_testkit::netns::index;
use sluice_testkit::netns::ip;
use sluice_testkit::process::run;

use super::traffic::{ROUTER_MAC, Traffic};
use crate::cases::loaded;

const INTERFACE: &str = "eth0";
/// The next hop of the receiver's ICMP errors and TCP resets. The generator's end of the veth pair discards them.
const ROUTER: &str = "192.0.0.8";
/// Holds all probes of a sample, so that the socket loses none.
const SOCKET_BUFFER: usize = 64 << 20;

#[derive(Clone, Copy)]
pub enum Filter<'a> {
    Sluice(&'a Node),
    Nftables(&'a str),
    None,
}

pub struct Receiver {
    socket: UdpSocket,
    _link: Option<OwnedFd>,
}

impl Filter<'_> {
    pub fn name(self) -> &'static str {
        match self {
            Filter::Sluice(_) => "Sluice",
            Filter::Nftables(_) => "nftables",
            Filter::None => "no filter",
        }
    }

    /// Returns the XDP link, if the filter has one.
    fn install(self) -> anyhow::Result<Option<OwnedFd>> {
        match self {
            Filter::Sluice(node) => {
                let interface = index(INTERFACE)?;
                Ok(Some(
                    attach(loaded(node, interface)?.program_fd(), interface).context("attach the policy")?,
                ))
            }
            Filter::Nftables(ruleset) => {
                let file = tempfile::NamedTempFile::new()?;
                std::fs::write(&file, ruleset)?;
                run("nft", &["-f", &file.path().to_string_lossy()]).context("load the nftables ruleset")?;
                Ok(None)
            }
            Filter::None => Ok(None),
        }
    }
}

impl Receiver {
    /// Configures eth0 of the calling thread's network namespace.
    pub fn new(filter: Filter<'_>, traffic: &Traffic) -> anyhow::Result<Receiver> {
        ip(&["address", "add", &format!("{}/32", traffic.target), "dev", INTERFACE])?;
        ip(&["neighbour", "add", ROUTER, "lladdr", &mac_text(ROUTER_MAC), "dev", INTERFACE])?;
        ip(&["route", "add", "default", "via", ROUTER, "dev", INTERFACE, "onlink"])?;
        // Without an XDP program, a veth accepts redirected frames only while GRO is on.
        run("ethtool", &["-K", INTERFACE, "gro", "on"])?;
        let link = filter.install()?;
        let socket = UdpSocket::bind((traffic.target, traffic.probe_port))?;
        setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BUFFER).context("enlarge the socket buffer")?;
        socket.set_read_timeout(Some(Duration::from_millis(1)))?;
        Ok(Receiver { socket, _link: link })
    }

    /// Returns the latency of each probe. Reads until `expected` probes have arrived or the queue is `drained`.
    pub fn read_probes(
        &self,
        epoch: Instant,
        expected: usize,
        drained: &AtomicBool,
    ) -> anyhow::Result<Vec<Duration>> {
        let (mut latencies, mut timestamp) = (Vec::with_capacity(expected), [0; size_of::<u64>()]);
        while latencies.len() < expected {
            let last_attempt = drained.load(Ordering::Acquire);
            match self.socket.recv(&mut timestamp) {
                Ok(_) => {
                    let sent = Duration::from_nanos(u64::from_ne_bytes(timestamp));
                    latencies.push(epoch.elapsed().saturating_sub(sent));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock && last_attempt => break,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) => return Err(error).context("read a probe"),
            }
        }
        Ok(latencies)
    }
}

pub fn mac_text(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}
