//! Sets up the receiving end of the veth pair: a network namespace, an address, a socket and the filter under test.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv, setsockopt, sockopt};
use sluice_datapath::bench::attach;
use sluice_e2e::packets::typical::{DESTINATION, MAC};
use sluice_testkit::netns::ip;
use sluice_testkit::netns::{self, Netns};
use sluice_testkit::process::{Process, run};

use super::counters::{Counters, Counts};

/// The UDP port of the socket.
pub const PASSED: u16 = 60_000;
/// Holds the frames of one run, at one page each.
const BUFFER: usize = 64 << 20;
/// The longest wait for frames in flight.
const TIMEOUT: Duration = Duration::from_millis(50);

pub struct Receiver {
    namespace: Netns,
    /// The name of the sender's end of the veth pair.
    pub cable: String,
    pub egress: u32,
    counters: Counters,
    socket: UdpSocket,
    program: Option<OwnedFd>,
    listener: Option<TcpListener>,
    sink: Option<OwnedFd>,
}

impl Receiver {
    /// `cable` names the sender's end of the new veth pair.
    pub fn new(cable: &str) -> anyhow::Result<Receiver> {
        let namespace = Netns::without_ipv6()?;
        let mac: Vec<String> = MAC.iter().map(|byte| format!("{byte:02x}")).collect();
        namespace.plug(cable, &mac.join(":"))?;
        let (counters, socket) = namespace.inside(|| {
            ip(&["addr", "add", &format!("{}/32", Ipv4Addr::from(DESTINATION)), "dev", "eth0"])?;
            ip(&["route", "add", "default", "dev", "eth0"])?;
            for which in ["all", "eth0"] {
                std::fs::write(format!("/proc/sys/net/ipv4/conf/{which}/rp_filter"), "0")?;
            }
            // Without an XDP program, a veth accepts batches of redirected frames only while GRO is on.
            run("ethtool", &["-K", "eth0", "gro", "on"])?;
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PASSED))?;
            setsockopt(&socket, sockopt::RcvBufForce, &BUFFER).context("a large receive buffer")?;
            Ok((Counters::open()?, socket))
        })?;
        Ok(Receiver {
            namespace,
            cable: cable.to_owned(),
            egress: netns::index(cable)?,
            counters,
            socket,
            program: None,
            listener: None,
            sink: None,
        })
    }

    /// Attaches a native XDP program.
    pub fn with_program(self, program: BorrowedFd<'_>) -> anyhow::Result<Receiver> {
        let attached = self.namespace.inside(|| Ok(attach(program, netns::index("eth0")?)?))?;
        Ok(Receiver { program: Some(attached), ..self })
    }

    /// Listens on a TCP port, and routes the replies back over the veth pair.
    pub fn answering(self, port: u16) -> anyhow::Result<Receiver> {
        let listener = self.namespace.inside(|| {
            ip(&["neighbour", "add", "192.0.2.1", "lladdr", "02:00:00:00:00:02", "dev", "eth0"])?;
            ip(&["route", "replace", "default", "via", "192.0.2.1", "dev", "eth0", "onlink"])?;
            Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?)
        })?;
        Ok(Receiver { listener: Some(listener), ..self })
    }

    /// Attaches a program to the sender's end. Without one, a veth discards the replies of its peer's XDP program.
    pub fn with_sink(self, program: BorrowedFd<'_>) -> anyhow::Result<Receiver> {
        Ok(Receiver { sink: Some(attach(program, self.egress)?), ..self })
    }

    /// Checks that nearly every frame has got a reply.
    pub fn check_answers(&self) -> anyhow::Result<()> {
        let link: serde_json::Value =
            serde_json::from_str(&ip(&["-json", "-stats", "link", "show", &self.cable])?)?;
        let (replies, frames) =
            (link[0]["stats64"]["rx"]["packets"].as_u64().unwrap_or(0), self.counters.device()?);
        ensure!(
            self.listener.is_some() && replies * 100 >= frames * 99,
            "{replies} replies to {frames} frames"
        );
        Ok(())
    }

    /// Runs a configuration tool in the receiver's namespace.
    pub fn with_tool(self, tool: &str, arguments: &[&str]) -> anyhow::Result<Receiver> {
        self.namespace.inside(|| run(tool, arguments))?;
        Ok(self)
    }

    /// Starts a program in the receiver's namespace.
    pub fn start(&self, name: &str, logs: &Path, command: Command) -> anyhow::Result<Process> {
        self.namespace.inside(|| Process::start(name, logs, command))
    }

    pub fn counts(&self) -> anyhow::Result<Counts> {
        self.counters.read()
    }

    /// Reads until `wanted` datagrams have arrived or the timeout expires. Returns the number read.
    pub fn read(&self, wanted: u32) -> anyhow::Result<u64> {
        let (mut read, end) = (0, Instant::now() + TIMEOUT);
        let mut datagram = [0; 128];
        while read < u64::from(wanted) && Instant::now() < end {
            match recv(self.socket.as_raw_fd(), &mut datagram, MsgFlags::MSG_DONTWAIT) {
                Ok(_) => read += 1,
                Err(Errno::EAGAIN | Errno::EINTR) => std::thread::yield_now(),
                Err(error) => return Err(error).context("receive"),
            }
        }
        Ok(read)
    }

    /// Discards datagrams left over from an interrupted sample.
    pub fn drain(&self) -> anyhow::Result<()> {
        let mut datagram = [0; 128];
        loop {
            match recv(self.socket.as_raw_fd(), &mut datagram, MsgFlags::MSG_DONTWAIT) {
                Ok(_) | Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return Ok(()),
                Err(error) => return Err(error).context("receive"),
            }
        }
    }

    /// Waits until the device's counter reaches `frames` or the timeout expires. The kernel may have deferred some frames.
    pub fn settle(&self, frames: u64) -> anyhow::Result<()> {
        let end = Instant::now() + TIMEOUT;
        while self.counters.device()? < frames && Instant::now() < end {
            std::thread::yield_now();
        }
        Ok(())
    }

    /// Checks with the driver's counters that native XDP consumed every frame that did not reach the stack.
    pub fn check_driver(&self) -> anyhow::Result<()> {
        if self.program.is_none() {
            return Ok(());
        }
        let text = self.namespace.inside(|| run("ethtool", &["-S", "eth0"]))?;
        let sum = |what: &str| -> u64 {
            let lines = text.lines().filter_map(|line| line.trim().split_once(": "));
            let ours = lines.filter(|(name, _)| name.starts_with("rx_queue") && name.ends_with(what));
            ours.filter_map(|(_, number)| number.parse::<u64>().ok()).sum()
        };
        let (seen, dropped) =
            (sum("xdp_packets"), sum("xdp_drops") + self.sink.as_ref().map_or(0, |_| sum("xdp_tx")));
        let reached = self.counts()?.received;
        ensure!(
            seen == dropped + reached,
            "of {seen} frames {dropped} were dropped, {reached} passed: {text}"
        );
        Ok(())
    }
}
