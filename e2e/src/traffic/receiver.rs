//! Receives and counts test datagrams on a socket behind the filter.

use std::io::IoSliceMut;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::cmsg_space;
use nix::errno::Errno;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt};
use nix::sys::time::TimeSpec;
use sluice_testkit::process::raise_thread_priority;

use super::losses::socket_drops;
use super::numbers::Numbers;
use super::{DRAIN, Shared};

/// Holds the datagrams that arrive while the reader is not scheduled.
const BUFFER: usize = 64 << 20;

/// The counters of one receiving socket.
#[derive(Debug, Default)]
pub struct Received {
    count: AtomicU64,
    judged: AtomicU64,
    overflowed: AtomicU64,
    longest_gap_ns: AtomicU64,
}

impl Received {
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the number of received datagrams that were checked.
    pub fn judged(&self) -> u64 {
        self.judged.load(Ordering::Relaxed)
    }

    /// Returns the number of datagrams that overflowed the socket buffer. It is 0 until the receiver stops.
    pub fn overflowed(&self) -> u64 {
        self.overflowed.load(Ordering::Relaxed)
    }

    /// Returns the longest gap since the last call.
    pub fn longest_gap(&self) -> Duration {
        Duration::from_nanos(self.longest_gap_ns.swap(0, Ordering::Relaxed))
    }
}

/// Counts datagrams until the traffic has stopped and those in flight have arrived.
pub fn receive(port: u16, counters: &Received, shared: &Shared, ready: Sender<()>) -> anyhow::Result<()> {
    raise_thread_priority()?;
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).with_context(|| format!("port {port}"))?;
    setsockopt(&socket, sockopt::RcvBufForce, &BUFFER).context("a large receive buffer: root is needed")?;
    setsockopt(&socket, sockopt::ReceiveTimestampns, &true)?;
    socket.set_read_timeout(Some(Duration::from_millis(20)))?;
    ready.send(())?;
    let (mut judged_from, mut numbers, mut last, mut stopped_at) = (0, Numbers::default(), None, None);
    loop {
        if let Some((number, at)) = next_datagram(&socket)? {
            let from = shared.judged_from.load(Ordering::SeqCst);
            if judged_from != from {
                (judged_from, numbers) = (from, Numbers::from(from));
                counters.judged.store(0, Ordering::Relaxed);
            }
            if number >= judged_from {
                numbers.take(number)?;
                counters.judged.fetch_add(1, Ordering::Relaxed);
            }
            if let Some(last) = last.replace(at) {
                counters.longest_gap_ns.fetch_max(at.saturating_sub(last), Ordering::Relaxed);
            }
            counters.count.fetch_add(1, Ordering::Relaxed);
        }
        if shared.stop.load(Ordering::Relaxed)
            && *stopped_at.get_or_insert_with(Instant::now) + DRAIN < Instant::now()
        {
            counters.overflowed.store(socket_drops(port)?, Ordering::Relaxed);
            return Ok(());
        }
    }
}

/// Returns the sequence number and the kernel's receive timestamp in nanoseconds, or `None` on a timeout or a signal.
fn next_datagram(socket: &UdpSocket) -> anyhow::Result<Option<(u64, u64)>> {
    let (mut datagram, mut control) = ([0; 64], cmsg_space!(TimeSpec));
    let mut parts = [IoSliceMut::new(&mut datagram)];
    let received = recvmsg::<()>(socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty());
    let at = match received {
        Ok(message) => message.cmsgs()?.find_map(|message| match message {
            ControlMessageOwned::ScmTimestampns(at) => Some(at),
            _ => None,
        }),
        Err(Errno::EAGAIN | Errno::EINTR) => return Ok(None),
        Err(error) => return Err(error).context("receive"),
    };
    let at = Duration::from(at.context("the kernel gave no receive time")?);
    let number = u64::from_be_bytes(datagram[..8].try_into().expect("8 bytes"));
    Ok(Some((number, at.as_nanos() as u64)))
}
