//! Sends a flood at every edge, and finds out frame by frame what XDP let through.
//!
//! Each frame carries its number in its source MAC address. A packet socket on each edge sees the frames that were not dropped.

use std::io::Read;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::sys::socket::{setsockopt, sockopt::RcvBufForce};
use sluice_frames::floods::Flood;
use sluice_testkit::frame_sender::{Pacing, Sender};
use sluice_testkit::netns::mac;
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use super::FLOOD_RATE;
use crate::harness::fleet::Fleet;

/// The first two bytes of a flood frame's source address are this mark, plus a number that tells simultaneous floods apart.
const FIRST_MARK: u16 = 0x02c0;
const MARKS: u16 = 64;
/// No flood outlasts this.
const LONGEST_SECONDS: u64 = 120;
/// An edge "drops the flood" from the first dropped frame that starts a run of this many with at most a tenth passing.
const RUN: usize = 100;
const CAPTURE_BUFFER: usize = 256 << 20;

/// A flood that stops on drop.
pub struct Flooding {
    started: Instant,
    edges: Vec<EdgeFlood>,
}

struct EdgeFlood {
    sender: Sender,
    capture: Socket,
    /// Indexed by frame number.
    sent_at: Arc<Mutex<Vec<Instant>>>,
    passed: Vec<bool>,
}

#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// From the start of the flood until every edge dropped it.
    pub took: Duration,
    pub dropped_since: Instant,
    /// Covers the frames sent after `dropped_since`.
    pub share_dropped: f64,
}

/// Frames per second over all edges.
#[derive(Clone, Copy, Debug)]
pub struct Rates {
    pub sent: f64,
    pub passed: f64,
}

impl Rates {
    #[must_use]
    pub fn plus(self, other: Rates) -> Rates {
        Rates { sent: self.sent + other.sent, passed: self.passed + other.passed }
    }
}

impl Flooding {
    pub fn rates_since(&mut self, start: Instant) -> Rates {
        let seconds = start.elapsed().as_secs_f64();
        let frames = self.edges.iter_mut().flat_map(EdgeFlood::frames);
        let sent = frames.filter(|(at, _)| *at >= start).count() as f64 / seconds;
        Rates { sent, passed: sent * (1.0 - self.share_dropped(start)) }
    }

    pub fn of(fleet: &Fleet, flood: Flood, target: IpAddr) -> anyhow::Result<Flooding> {
        Flooding::of_rate(fleet, flood, target, FLOOD_RATE)
    }

    /// Each call sends other frames. A node would take repeated ones for the retries of an earlier flood, and admit some.
    pub fn of_rate(fleet: &Fleet, flood: Flood, target: IpAddr, per_second: u64) -> anyhow::Result<Flooding> {
        static STARTED: AtomicU64 = AtomicU64::new(0);
        let first = STARTED.fetch_add(1, Ordering::Relaxed) << 40;
        Flooding::at_rate(fleet, per_second, move |number| flood.frame(first | number, target))
    }

    /// Sends the frames that `frame` makes from their numbers, at [`FLOOD_RATE`] over all edges.
    pub fn start(
        fleet: &Fleet,
        frame: impl Fn(u64) -> Vec<u8> + Clone + Send + 'static,
    ) -> anyhow::Result<Flooding> {
        Flooding::at_rate(fleet, FLOOD_RATE, frame)
    }

    /// Like [`Flooding::start`], with this many frames per second over all edges.
    pub fn at_rate(
        fleet: &Fleet,
        per_second: u64,
        frame: impl Fn(u64) -> Vec<u8> + Clone + Send + 'static,
    ) -> anyhow::Result<Flooding> {
        Flooding::paced(Pacing::Bursts, fleet, per_second, frame)
    }

    /// Like [`Flooding::at_rate`], with this pacing on each edge.
    pub fn paced(
        pacing: Pacing,
        fleet: &Fleet,
        per_second: u64,
        frame: impl Fn(u64) -> Vec<u8> + Clone + Send + 'static,
    ) -> anyhow::Result<Flooding> {
        static STARTED: AtomicU16 = AtomicU16::new(0);
        let mark = FIRST_MARK + STARTED.fetch_add(1, Ordering::Relaxed) % MARKS;
        let mut prepared = Vec::new();
        for edge in &fleet.edges {
            prepared.push((
                edge,
                mac(&edge.netns, "eth0")?,
                edge.netns.spawn(move || capture(mark)).join().ok().context("the capture panicked")??,
            ));
        }
        let (started, rate) = (Instant::now(), per_second / fleet.edges.len() as u64);
        let edges = (0u64..).zip(prepared).map(|(at, (edge, destination, capture))| {
            let sent_at = Arc::<Mutex<Vec<Instant>>>::default();
            let (times, frame) = (sent_at.clone(), frame.clone());
            let sender = Sender::paced(
                pacing,
                &fleet.hub,
                &format!("to-{}", edge.name),
                rate,
                rate * LONGEST_SECONDS,
                move |number, buffer| {
                    let frame = frame(at << 32 | number);
                    buffer[..frame.len()].copy_from_slice(&frame);
                    buffer[..12].copy_from_slice(
                        &[&destination[..], &mark.to_be_bytes(), &(number as u32).to_be_bytes()].concat(),
                    );
                    // The sender builds a frame again if the queue was full.
                    times
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .resize(number as usize + 1, Instant::now());
                    frame.len()
                },
            );
            EdgeFlood { sender, capture, sent_at, passed: Vec::new() }
        });
        Ok(Flooding { started, edges: edges.collect() })
    }

    /// Returns what has happened so far, or `None` while some edge does not drop the flood.
    pub fn outcome(&mut self) -> Option<Outcome> {
        let frames: Vec<_> = self.edges.iter_mut().map(EdgeFlood::frames).collect();
        let first_drop = |frames: &Vec<(Instant, bool)>| {
            let is_run = |run: &&[(Instant, bool)]| {
                !run[0].1 && run.iter().filter(|(_, passed)| *passed).count() <= RUN / 10
            };
            frames.windows(RUN).find(is_run).map(|run| run[0].0)
        };
        let dropped_since = frames.iter().map(first_drop).collect::<Option<Vec<_>>>()?.into_iter().max()?;
        Some(Outcome {
            took: dropped_since - self.started,
            dropped_since,
            share_dropped: self.share_dropped(dropped_since),
        })
    }

    /// Returns the share of the frames since `start` that were dropped.
    pub fn share_dropped(&mut self, start: Instant) -> f64 {
        let frames: Vec<_> =
            self.edges.iter_mut().flat_map(EdgeFlood::frames).filter(|(at, _)| *at >= start).collect();
        frames.iter().filter(|(_, passed)| !passed).count() as f64 / frames.len() as f64
    }

    /// Lets the flood run for `duration`, and returns the share that was dropped meanwhile.
    pub fn share_dropped_during(&mut self, duration: Duration) -> f64 {
        let start = Instant::now();
        std::thread::sleep(duration);
        self.share_dropped(start)
    }
}

impl EdgeFlood {
    /// Returns when each frame was sent, and whether it passed.
    fn frames(&mut self) -> Vec<(Instant, bool)> {
        // The newest frames may still be in flight.
        let settled = (self.sender.sent() as usize).saturating_sub(RUN);
        let mut header = [0; 12];
        while self.capture.read(&mut header).is_ok() {
            let [.., a, b, c, d] = header;
            let number = u32::from_be_bytes([a, b, c, d]) as usize;
            self.passed.resize(self.passed.len().max(number + 1), false);
            self.passed[number] = true;
        }
        let sent_at = self.sent_at.lock().unwrap_or_else(PoisonError::into_inner);
        sent_at[..settled]
            .iter()
            .enumerate()
            .map(|(number, at)| (*at, self.passed.get(number) == Some(&true)))
            .collect()
    }
}

/// Opens a socket that queues the start of every marked frame in the calling thread's namespace.
fn capture(mark: u16) -> anyhow::Result<Socket> {
    let all = Protocol::from(i32::from((libc::ETH_P_ALL as u16).to_be()));
    let socket = Socket::new(Domain::PACKET, Type::RAW, Some(all))?;
    // Classic BPF: load the first half-word of the source address, compare it, and keep 12 bytes or nothing.
    let program = [(0x28, 0, 0, 6), (0x15, 0, 1, mark.into()), (0x06, 0, 0, 12), (0x06, 0, 0, 0)];
    socket.attach_filter(
        &program.map(|(code, if_true, if_false, value)| SockFilter::new(code, if_true, if_false, value)),
    )?;
    setsockopt(&socket, RcvBufForce, &CAPTURE_BUFFER)?;
    socket.set_nonblocking(true)?;
    // Frames that arrived before the filter was attached.
    while (&socket).read(&mut [0; 1]).is_ok() {}
    Ok(socket)
}
