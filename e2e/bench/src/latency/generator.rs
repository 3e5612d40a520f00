//! Sends the flood and the probes at their scheduled times, regardless of what the receiver does.
//!
//! ```text
//!          generator's CPU          │                    receiver's CPU
//! packet socket ─► inlet (veth) ─► queue ─► copies ─► cable (veth) ─► filter ─► application
//! ```
//!
//! A socket sends more slowly than a filter drops, so each slot of the queue stands for several frames of the flood. The copies
//! reach the receiver as raw frames without a socket buffer, as they do from a NIC.

use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rand::RngExt;
use sluice_datapath::PacketSocket;
use sluice_datapath::bench::{Repeatable, attach};
use sluice_testkit::netns::index;
use sluice_testkit::netns::ip;

use super::cpus::KernelThread;
use super::traffic::Traffic;

pub const CABLE: &str = "cable";
const INLET: &str = "inlet";
const INLET_PEER: &str = "inlet-peer";
/// Frames in one burst of the flood.
const COPIES: u32 = 16;
/// The queue holds 4,096 frames of the flood, like the receive ring of a server NIC.
const SLOTS: u32 = 256;
const PROBES_PER_SECOND: f64 = 5_000.0;
/// After a stall the generator makes up for at most this many bursts. More would overload the receiver at any load.
const MAX_BACKLOG: f64 = 4.0;
/// The time by which a sample may overrun before the generator gives up.
const MAX_OVERRUN: Duration = Duration::from_secs(3);

pub struct Generator {
    /// Empties the queue, and runs the filter and the network stack.
    pub queue_thread: KernelThread,
    socket: PacketSocket,
    inlet: u32,
    flood_frames: Vec<Vec<u8>>,
    probe_frame: Vec<u8>,
    _link: OwnedFd,
}

pub struct Sent {
    pub length: Duration,
    pub flood_frames: u64,
}

impl Generator {
    /// Creates the generator in the calling thread's network namespace, which must contain the veth [`CABLE`].
    pub fn new(traffic: &Traffic, receiver_cpu: usize) -> anyhow::Result<Generator> {
        ip(&["link", "add", "name", INLET, "type", "veth", "peer", "name", INLET_PEER])?;
        ip(&["link", "set", "dev", INLET_PEER, "up"])?;
        let (program, thread) = Repeatable::queueing(receiver_cpu.try_into()?, SLOTS, COPIES, index(CABLE)?)?;
        let link = attach(program.program_fd(), index(INLET_PEER)?).context("attach the generator")?;
        ip(&["link", "set", "dev", INLET, "up"])?;
        Ok(Generator {
            queue_thread: KernelThread::prioritize(&thread)?,
            socket: PacketSocket::open(0)?,
            inlet: index(INLET)?,
            flood_frames: traffic.flood_frames()?,
            probe_frame: traffic.probe_frame()?,
            _link: link,
        })
    }

    /// Floods at up to `rate` packets per second, and sends a probe at each time of the schedule.
    ///
    /// A probe carries the nanoseconds from `epoch` until it is sent.
    pub fn run(&self, rate: f64, schedule: &[Duration], epoch: Instant) -> anyhow::Result<Sent> {
        let burst_gap = f64::from(COPIES) / rate;
        let (mut next_burst, mut next_probe, mut bursts) = (burst_gap / 2.0, 0, 0);
        let mut flow = rand::rng().random_range(0..self.flood_frames.len());
        let mut probe = self.probe_frame.clone();
        let timestamp = probe.len() - size_of::<u64>();
        let start = Instant::now();
        while let Some(&due) = schedule.get(next_probe) {
            let now = start.elapsed();
            if now >= due {
                ensure!(now - due < MAX_OVERRUN, "the generator cannot send: use a quieter machine");
                probe[timestamp..].copy_from_slice(&(epoch.elapsed().as_nanos() as u64).to_ne_bytes());
                next_probe += usize::from(self.send(&probe)?);
            } else if now.as_secs_f64() >= next_burst {
                bursts += u64::from(self.send(&self.flood_frames[flow])?);
                flow = (flow + 1) % self.flood_frames.len();
                next_burst = (next_burst + burst_gap).max(now.as_secs_f64() - MAX_BACKLOG * burst_gap);
            }
        }
        Ok(Sent { length: start.elapsed(), flood_frames: bursts * u64::from(COPIES) })
    }

    /// Returns false if the inlet is not ready. A full queue behind the inlet does not slow the generator down.
    fn send(&self, frame: &[u8]) -> anyhow::Result<bool> {
        match self.socket.send(self.inlet, frame) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => Ok(false),
            Err(error) => Err(error).context("send a frame"),
        }
    }
}

/// Returns random, sorted send times that end at `length`. Regular times could fall into step with the flood's bursts.
pub fn probe_schedule(length: Duration) -> Vec<Duration> {
    let count = (length.as_secs_f64() * PROBES_PER_SECOND) as usize;
    let mut times: Vec<Duration> = (1..count).map(|_| length.mul_f64(rand::random())).collect();
    times.push(length);
    times.sort_unstable();
    times
}
