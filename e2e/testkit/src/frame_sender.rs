//! Sends prepared frames on an interface, at a bounded rate and for a bounded time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use pnet_datalink::{Channel, Config, DataLinkSender};

use crate::netns::Netns;
use crate::process::{raise_thread_priority, run};

/// Large enough for a jumbo frame.
const MAX_FRAME: usize = 9216;

/// The timing of a flood's frames.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pacing {
    /// Each millisecond's frames leave together, which costs the least CPU time.
    Bursts,
    /// Each frame leaves at its own time, as in a flood from many sources. Use it where clients compete with the flood for a
    /// rate limit. Between bursts, they would find tokens that a real flood takes.
    Even,
}

/// A flood that stops on drop.
pub struct Sender {
    stop: Arc<AtomicBool>,
    sent: Arc<AtomicU64>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

impl Sender {
    /// Like [`Sender::paced`], with [`Pacing::Bursts`].
    pub fn start(
        netns: &Netns,
        interface: &str,
        per_second: u64,
        at_most: u64,
        frame: impl FnMut(u64, &mut [u8]) -> usize + Send + 'static,
    ) -> Sender {
        Sender::paced(Pacing::Bursts, netns, interface, per_second, at_most, frame)
    }

    /// Sends up to `at_most` frames at the given rate. `frame` writes the frame for a sequence number and returns its length.
    pub fn paced(
        pacing: Pacing,
        netns: &Netns,
        interface: &str,
        per_second: u64,
        at_most: u64,
        frame: impl FnMut(u64, &mut [u8]) -> usize + Send + 'static,
    ) -> Sender {
        let (stop, sent) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopped, counted, interface) = (stop.clone(), sent.clone(), interface.to_owned());
        let thread = netns.spawn(move || {
            let mut wire = open(&interface)?;
            if pacing == Pacing::Even {
                wake_on_time()?;
            }
            pace(&mut wire, pacing, per_second, at_most, &stopped, &counted, frame)
        });
        Sender { stop, sent, thread: Some(thread) }
    }

    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Stops sending, and returns the number of frames sent.
    pub fn stop(mut self) -> anyhow::Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        self.join()?;
        Ok(self.sent())
    }

    /// Waits until all frames have been sent.
    pub fn finish(mut self) -> anyhow::Result<u64> {
        self.join()?;
        Ok(self.sent())
    }

    fn join(&mut self) -> anyhow::Result<()> {
        match self.thread.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(Ok(result)) => result,
            Some(Err(_)) => bail!("the sender panicked"),
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.join();
    }
}

/// Opens a packet socket on an interface in the caller's namespace.
pub fn open(interface: &str) -> anyhow::Result<Box<dyn DataLinkSender>> {
    let found = pnet_datalink::interfaces().into_iter().find(|known| known.name == interface);
    let found = found.with_context(|| format!("no interface {interface}"))?;
    match pnet_datalink::channel(&found, Config { write_buffer_size: 1 << 22, ..Config::default() })? {
        Channel::Ethernet(sender, _) => Ok(sender),
        _ => bail!("{interface} is not an Ethernet interface"),
    }
}

/// Keeps the kernel from delaying the calling thread's wake-ups. Some containers forbid real-time scheduling.
fn wake_on_time() -> anyhow::Result<()> {
    nix::sys::prctl::set_timerslack(1)?;
    let thread = nix::unistd::gettid().to_string();
    run("chrt", &["--rr", "--pid", "1", &thread]).map(drop).or_else(|_| raise_thread_priority())
}

/// Catches up after a delay, so that the average rate holds.
fn pace(
    wire: &mut Box<dyn DataLinkSender>,
    pacing: Pacing,
    per_second: u64,
    at_most: u64,
    stop: &AtomicBool,
    counted: &AtomicU64,
    mut frame: impl FnMut(u64, &mut [u8]) -> usize,
) -> anyhow::Result<()> {
    let mut buffer = vec![0; MAX_FRAME];
    let (start, mut sent) = (Instant::now(), 0);
    while sent < at_most && !stop.load(Ordering::Relaxed) {
        let due = (start.elapsed().as_micros() as u64 * per_second / 1_000_000).min(at_most);
        if due <= sent {
            let next = Duration::from_micros(((sent + 1) * 1_000_000).div_ceil(per_second.max(1)));
            std::thread::sleep(match pacing {
                Pacing::Even if per_second > 0 => next.saturating_sub(start.elapsed()),
                _ => Duration::from_millis(1),
            });
            continue;
        }
        while sent < due && !stop.load(Ordering::Relaxed) {
            let length = frame(sent, &mut buffer);
            match wire.send_to(&buffer[..length], None) {
                Some(Ok(())) => sent += 1,
                // ENOBUFS: the interface's queue is full, so retry the frame.
                Some(Err(error)) if error.raw_os_error() == Some(105) => std::thread::yield_now(),
                Some(Err(error)) => return Err(error).context("send a frame"),
                None => bail!("the interface cannot send"),
            }
            counted.store(sent, Ordering::Relaxed);
        }
    }
    Ok(())
}
