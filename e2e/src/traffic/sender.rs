//! Sends bursts of test datagrams at a steady rate.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::sys::socket::{setsockopt, sockopt};
use nix::unistd::Pid;
use sluice_testkit::process::raise_thread_priority;

use super::{PAYLOAD, Shared};

/// Datagrams of one burst; few enough for the queue of a veth.
const BURST: usize = 32;

/// The sender's progress.
#[derive(Debug, Default)]
pub struct Sent {
    /// The next sequence number, which is the same for both ports.
    pub number: AtomicU64,
    /// Requests that checking start at the next datagram. The sender clears the flag to acknowledge.
    pub judge_from_now: AtomicBool,
    longest_pause_ns: AtomicU64,
    /// The time that the sender has waited for a CPU since checking began.
    waited_ns: AtomicU64,
}

impl Sent {
    /// Returns the longest pause since the last call.
    pub fn longest_pause(&self) -> Duration {
        Duration::from_nanos(self.longest_pause_ns.swap(0, Ordering::Relaxed))
    }

    pub fn waited(&self) -> Duration {
        Duration::from_nanos(self.waited_ns.load(Ordering::Relaxed))
    }
}

/// Sends bursts to both ports alternately, at `per_second` datagrams each. Catches up after a pause.
pub fn send(
    address: Ipv4Addr,
    ports: [u16; 2],
    per_second: u64,
    sent: &Sent,
    shared: &Shared,
) -> anyhow::Result<()> {
    raise_thread_priority()?;
    stay_on_this_cpu()?;
    let [passed, dropped] = [open(address, ports[0])?, open(address, ports[1])?];
    let (start, mut burst) = (Instant::now(), [0; BURST * PAYLOAD]);
    let (mut number, mut refused, mut last, mut waited_before) = (0, 0, start, waited_ns()?);
    while !shared.stop.load(Ordering::Relaxed) {
        if sent.judge_from_now.load(Ordering::Relaxed) {
            waited_before = waited_ns()?;
            shared.judged_from.store(number, Ordering::SeqCst);
            sent.judge_from_now.store(false, Ordering::SeqCst);
        }
        let due = Duration::from_micros((number + refused + BURST as u64) * 1_000_000 / per_second);
        if let Some(early) = due.checked_sub(start.elapsed()) {
            std::thread::sleep(early);
            continue;
        }
        for (datagram, number) in burst.chunks_mut(PAYLOAD).zip(number..) {
            datagram[..8].copy_from_slice(&number.to_be_bytes());
        }
        // A failed burst does not count as sent. There is no route, for example, while an interface is being recreated.
        if passed.send(&burst).is_err() {
            refused += BURST as u64;
            continue;
        }
        dropped.send(&burst).ok();
        number += BURST as u64;
        sent.number.store(number, Ordering::Relaxed);
        let now = Instant::now();
        sent.longest_pause_ns.fetch_max((now - last).as_nanos() as u64, Ordering::Relaxed);
        last = now;
    }
    sent.waited_ns.store(waited_ns()? - waited_before, Ordering::Relaxed);
    Ok(())
}

/// A veth without an XDP program queues packets on the sending CPU. Migrating the thread could therefore reorder packets,
/// which the receiver may report as an error.
fn stay_on_this_cpu() -> anyhow::Result<()> {
    let mut here = CpuSet::new();
    here.set(sched_getcpu()?)?;
    sched_setaffinity(Pid::from_raw(0), &here).context("pin the thread to its CPU")
}

fn open(address: Ipv4Addr, port: u16) -> anyhow::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((address, port)).with_context(|| format!("no route to {address}"))?;
    setsockopt(&socket, sockopt::UdpGsoSegment, &(PAYLOAD as i32)).context("UDP GSO")?;
    Ok(socket)
}

/// Returns the total time that this thread has waited on a run queue.
fn waited_ns() -> anyhow::Result<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    let waited = text.split_whitespace().nth(1).and_then(|waited| waited.parse().ok());
    waited.with_context(|| format!("schedstat: {text}"))
}
