//! Sends steady numbered traffic, of which a filter must pass half and drop half, and counts every wrong verdict.
//!
//! The sender writes bursts that the kernel splits into datagrams (UDP GSO). The receiver is an ordinary socket behind the
//! filter.
//!
//! A datagram that arrives but should have been dropped is a leak. A datagram that should have passed but does not arrive is
//! lost, unless a queue reports an overflow, in which case its verdict is unknown. A queue in front of the sender's interface
//! applies backpressure instead, so no such overflow occurs on Linux 6.16 or later.

pub mod capture;
pub mod clients;
pub mod http;
mod losses;
pub mod marks;
mod numbers;
mod receiver;
mod sender;

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use sluice_testkit::netns::Netns;
use sluice_testkit::process::eventually;

use losses::{enable_backpressure, interface_drops};
use receiver::{Received, receive};
use sender::{Sent, send};

/// Payload: a sequence number and padding, so that frames have the shortest length.
const PAYLOAD: usize = 18;
/// How long receivers wait for datagrams in flight after the sender stops.
const DRAIN: Duration = Duration::from_millis(300);

/// The traffic's endpoints, and the ports that the filter must pass and drop.
#[derive(Clone, Copy, Debug)]
pub struct Route<'a> {
    pub from: &'a Netns,
    pub to: &'a Netns,
    /// The sender's interface, whose queue may overflow.
    pub interface: &'a str,
    pub address: Ipv4Addr,
    /// UDP ports.
    pub passed: u16,
    pub dropped: u16,
}

/// The results for the datagrams that were checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Datagrams sent to each of the two ports.
    pub sent: u64,
    /// The send rate to both ports together.
    pub per_second: u64,
    /// Like `per_second`, but excludes the time that the sender waited for a CPU.
    pub per_second_running: u64,
    /// Datagrams that passed correctly.
    pub passed: u64,
    /// Datagrams that passed but should have been dropped.
    pub leaked: u64,
    /// Datagrams that should have passed, and whose loss no queue overflow explains.
    pub lost: u64,
    /// Datagrams that an interface or socket queue dropped. Their verdict is unknown.
    pub overflowed: u64,
}

impl Tally {
    pub fn wrong(&self) -> u64 {
        self.leaked + self.lost
    }
}

/// State that the sender and receiver threads share.
#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    /// Datagrams with lower sequence numbers are not checked.
    judged_from: AtomicU64,
    /// The error of the first thread that failed.
    failed: OnceLock<String>,
}

impl Shared {
    fn note(&self, ended: anyhow::Result<()>) -> anyhow::Result<()> {
        ended.inspect_err(|error| _ = self.failed.set(format!("{error:#}")))
    }
}

/// Running traffic that stops on drop.
pub struct Traffic {
    shared: Arc<Shared>,
    sent: Arc<Sent>,
    passed: Arc<Received>,
    leaked: Arc<Received>,
    /// The sender's namespace and interface.
    queue: (String, String),
    overflowed_before: u64,
    judged_since: Instant,
    sender: Option<JoinHandle<anyhow::Result<()>>>,
    receivers: Vec<JoinHandle<anyhow::Result<()>>>,
}

impl Traffic {
    /// Sends `per_second` datagrams, half to each port.
    pub fn start(route: Route<'_>, per_second: u64) -> anyhow::Result<Traffic> {
        let queue = (route.from.name().to_owned(), route.interface.to_owned());
        enable_backpressure(&queue.0, &queue.1)?;
        let shared = Arc::new(Shared::default());
        let (passed, leaked) = (Arc::new(Received::default()), Arc::new(Received::default()));
        let mut receivers = Vec::new();
        for (port, counters) in [(route.passed, &passed), (route.dropped, &leaked)] {
            let (counters, shared) = (counters.clone(), shared.clone());
            let (ready, bound) = std::sync::mpsc::channel();
            receivers.push(route.to.spawn(move || shared.note(receive(port, &counters, &shared, ready))));
            bound.recv().with_context(|| format!("no socket at port {port}"))?;
        }
        let sent = Arc::new(Sent::default());
        let sender = {
            let (sent, shared, address) = (sent.clone(), shared.clone(), route.address);
            let ports = [route.passed, route.dropped];
            route.from.spawn(move || shared.note(send(address, ports, per_second / 2, &sent, &shared)))
        };
        let (overflowed_before, judged_since) = (interface_drops(&queue.0, &queue.1)?, Instant::now());
        let sender = Some(sender);
        Ok(Traffic {
            shared,
            sent,
            passed,
            leaked,
            queue,
            overflowed_before,
            judged_since,
            sender,
            receivers,
        })
    }

    /// Suspends checking until [`Traffic::judge_from_now`] is called.
    pub fn judge_nothing(&self) {
        self.shared.judged_from.store(u64::MAX, Ordering::SeqCst);
    }

    /// Checks only the datagrams that are sent from now on.
    pub fn judge_from_now(&mut self) -> anyhow::Result<()> {
        enable_backpressure(&self.queue.0, &self.queue.1)?;
        self.overflowed_before = interface_drops(&self.queue.0, &self.queue.1)?;
        self.sent.judge_from_now.store(true, Ordering::Relaxed);
        let acknowledged = || Ok((!self.sent.judge_from_now.load(Ordering::Relaxed)).then_some(()));
        eventually(Duration::from_secs(5), acknowledged).context("the sender hangs")?;
        self.judged_since = Instant::now();
        Ok(())
    }

    /// Returns the longest gap between two passed datagrams since the last call, from the kernel's receive timestamps.
    pub fn longest_gap(&self) -> Duration {
        self.passed.longest_gap()
    }

    /// Returns the sender's longest pause since the last call. A gap of this length is not the filter's fault.
    pub fn longest_pause(&self) -> Duration {
        self.sent.longest_pause()
    }

    /// Returns how many datagrams have passed that should have been dropped.
    pub fn leaked(&self) -> u64 {
        self.leaked.count()
    }

    /// Returns how many datagrams have passed correctly.
    pub fn passed(&self) -> u64 {
        self.passed.count()
    }

    /// Waits until this many more datagrams have passed.
    pub fn flow(&self, datagrams: u64, within: Duration) -> anyhow::Result<()> {
        let (before, end) = (self.passed(), Instant::now() + within);
        while self.passed() < before + datagrams {
            if let Some(reason) = self.shared.failed.get() {
                bail!("the traffic ended: {reason}");
            }
            if Instant::now() > end {
                let passed = self.passed() - before;
                bail!("only {passed} of {datagrams} datagrams passed within {within:?}");
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    pub fn stop(mut self) -> anyhow::Result<Tally> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let took = self.judged_since.elapsed();
        self.join()?;
        let judged_from = self.shared.judged_from.load(Ordering::Relaxed);
        let sent = self.sent.number.load(Ordering::Relaxed).saturating_sub(judged_from);
        let (passed, leaked) = (self.passed.judged(), self.leaked.judged());
        anyhow::ensure!(passed <= sent, "received {passed} datagrams but sent only {sent}");
        let queues = interface_drops(&self.queue.0, &self.queue.1)?.saturating_sub(self.overflowed_before);
        let overflowed = queues + self.passed.overflowed() + self.leaked.overflowed();
        let lost = sent.saturating_sub(passed).saturating_sub(overflowed);
        let rate =
            |over: Duration| (2 * sent * 1000).checked_div(over.as_millis() as u64).unwrap_or_default();
        let (per_second, running) = (rate(took), rate(took.saturating_sub(self.sent.waited())));
        Ok(Tally { sent, per_second, per_second_running: running, passed, leaked, lost, overflowed })
    }

    fn join(&mut self) -> anyhow::Result<()> {
        for thread in self.sender.take().into_iter().chain(self.receivers.drain(..)) {
            thread.join().map_err(|_| anyhow::anyhow!("a thread of the traffic panicked"))??;
        }
        Ok(())
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        let _ = self.join();
    }
}
