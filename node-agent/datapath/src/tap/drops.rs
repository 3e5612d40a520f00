//! The drop stream: rate-limited samples of the packets that rules drop or would drop, for a limited time.

use std::io;
use std::time::{Duration, SystemTime};

use nix::net::if_::if_indextoname;
use nix::time::{ClockId, clock_gettime};
use sluice_abi::{Sample, Sampling, Stage, Stat};

use crate::counters::Stats;
use crate::error::{Context, Result};
use crate::slots::SlotKey;
use crate::test_run::XdpAction;

/// The rate limit for the samples of one sender at one rule. It is also the burst.
pub const SAMPLES_PER_SECOND: u64 = 20;

const SECOND_NS: u32 = 1_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedPacket {
    pub time: SystemTime,
    /// The rule, default action, VIP or backend that counted it.
    pub owner: SlotKey,
    pub by_balancer: bool,
    /// The rule is in Audit mode, so it has not dropped the packet.
    pub is_audited: bool,
    pub is_outgoing: bool,
    /// Name of the interface, or its index if it no longer exists.
    pub interface: String,
    /// Frame length.
    pub length: u32,
    /// The number of dropped packets that the sample stands for.
    pub weight: u32,
    /// The first bytes of the frame.
    pub bytes: Vec<u8>,
}

/// The drop stream since the previous read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    pub packets: Vec<DroppedPacket>,
    /// Samples that found a buffer full.
    pub lost: u64,
    /// Drops beyond their sender's or their rule's rate of samples.
    pub suppressed: u64,
}

#[derive(Default)]
pub(super) struct DropStream {
    waiting: Dropped,
    /// The kernel's totals at the previous read.
    totals: Totals,
}

#[derive(Default)]
struct Totals {
    lost: u64,
    suppressed: u64,
}

impl DropStream {
    pub fn starting_at(stats: &Stats) -> DropStream {
        DropStream { waiting: Dropped::default(), totals: totals(stats) }
    }

    pub fn add(&mut self, sample: &Sample, owner: Option<&SlotKey>, boot: SystemTime, limit: usize) {
        let owner = match owner {
            Some(owner) if self.waiting.packets.len() < limit => owner,
            _ => {
                self.waiting.lost += 1;
                return;
            }
        };
        self.waiting.packets.push(DroppedPacket {
            time: boot + Duration::from_nanos(sample.time),
            owner: owner.clone(),
            by_balancer: sample.stage == Stage::Balancer as u8,
            is_audited: sample.verdict == XdpAction::Pass as u16,
            is_outgoing: sample.is_outgoing != 0,
            interface: interface_name(sample.ingress),
            length: sample.length,
            weight: sample.rate,
            bytes: sample.header().to_vec(),
        });
    }

    pub fn take(&mut self, stats: &Stats) -> Dropped {
        let before = std::mem::replace(&mut self.totals, totals(stats));
        let lost = self.totals.lost.saturating_sub(before.lost);
        let suppressed = self.totals.suppressed.saturating_sub(before.suppressed);
        let waiting = std::mem::take(&mut self.waiting);
        Dropped { lost: waiting.lost + lost, suppressed, ..waiting }
    }
}

/// Makes the stream end after `duration`. Zero turns it off.
pub(crate) fn configure(settings: &mut Sampling, duration: Duration) -> Result<()> {
    let until = if duration.is_zero() { Duration::ZERO } else { since_boot()? + duration };
    settings.until = u64::try_from(until.as_nanos()).unwrap_or(u64::MAX);
    settings.interval = SECOND_NS / SAMPLES_PER_SECOND as u32;
    settings.burst = SECOND_NS;
    Ok(())
}

/// Returns the wall-clock time at which CLOCK_MONOTONIC was zero.
pub(crate) fn boot_time() -> Result<SystemTime> {
    Ok(SystemTime::now() - since_boot()?)
}

pub(crate) fn since_boot() -> Result<Duration> {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map_err(io::Error::from);
    Ok(now.context(|| "reading the clock".into())?.into())
}

fn totals(stats: &Stats) -> Totals {
    Totals { lost: stats.get(Stat::SamplesLost), suppressed: stats.get(Stat::SamplesSuppressed) }
}

/// The calling thread is in the network namespace of the interfaces.
pub(crate) fn interface_name(index: u32) -> String {
    let name = if_indextoname(index).ok().and_then(|name| name.into_string().ok());
    name.unwrap_or_else(|| format!("#{index}"))
}
