//! Controls the kernel's packet tap, and hands the samples in its ring to the drop stream and the flow sampler.

pub(crate) mod drops;
mod flows;

pub use drops::{Dropped, DroppedPacket, SAMPLES_PER_SECOND};
pub use flows::{FlowSample, FlowSamples, SampleVerdict};

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aya::maps::{Map, MapData, MapError, RingBuf};
use sluice_abi::{SAMPLE_RING, Sample, Sampling, SamplingRate, SharedMap, Stat, TapState};

use crate::bpf::{self, Kind};
use crate::counters::{self, Stats};
use crate::error::{Context, Result};
use crate::records::records;
use crate::slots::{SlotKey, SlotTable};
use drops::DropStream;

/// The drop stream and the flow sampler each keep at most this many samples until they are taken.
const MAX_WAITING: usize = 4096;
/// One read takes at most a full ring, because a flood refills it during the read.
const MAX_READ: usize = SAMPLE_RING as usize / size_of::<Sample>();

pub struct Tap {
    ring: RingBuf<MapData>,
    pub ring_map: Arc<OwnedFd>,
    stats_map: OwnedFd,
    /// The owner of each counter slot.
    owners: HashMap<u32, SlotKey>,
    settings_map: OwnedFd,
    state_map: OwnedFd,
    settings: Sampling,
    drops: DropStream,
    flows: FlowSamples,
    /// The kernel's totals at the last [`Tap::take_flows`].
    flow_totals: Option<FlowTotals>,
}

#[derive(Clone, Copy)]
struct FlowTotals {
    /// The packets on the sampled interfaces.
    packets: u64,
    lost_samples: u64,
}

impl Tap {
    /// Opens the pins, turns the tap off and discards an earlier process's samples.
    pub fn open(root: &Path) -> Result<Tap> {
        let path = root.join(SharedMap::Samples.pin());
        let open = || RingBuf::try_from(Map::from_map_data(MapData::from_pin(&path)?)?);
        let ring = open()
            .map_err(|error: MapError| io::Error::other(error))
            .context(|| format!("opening the ring {}", path.display()))?;
        let open = |map: SharedMap| {
            let path = root.join(map.pin());
            bpf::get(&path, Kind::Map).context(|| format!("opening the pin {}", path.display()))
        };
        let mut tap = Tap {
            ring,
            ring_map: Arc::new(open(SharedMap::Samples)?),
            stats_map: open(SharedMap::Statistics)?,
            owners: HashMap::new(),
            settings_map: open(SharedMap::Sampling)?,
            state_map: open(SharedMap::Tap)?,
            settings: Sampling::default(),
            drops: DropStream::default(),
            flows: FlowSamples::default(),
            flow_totals: None,
        };
        tap.write_settings()?;
        while tap.ring.next().is_some() {}
        Ok(tap)
    }

    /// Runs the drop stream for `duration` from now. Zero stops it.
    pub fn stream_drops(&mut self, duration: Duration) -> Result<()> {
        let is_off = self.settings.until == 0;
        if is_off {
            // Discard what is left of the previous stream.
            self.gather()?;
            self.drops = DropStream::starting_at(&self.stats()?);
        }
        drops::configure(&mut self.settings, duration)?;
        self.write_settings()
    }

    /// A rate of one in 0 stops the sampler.
    pub fn set_flow_rate(&mut self, rate: SamplingRate) -> Result<()> {
        self.settings.threshold = rate.threshold();
        self.write_settings()
    }

    /// Names the slots' owners. Call it before a program counts in a new slot.
    pub fn set_slots(&mut self, slots: &SlotTable) {
        let mut previous_owners = std::mem::take(&mut self.owners);
        for (key, slot) in slots.iter() {
            // Reusing an unchanged key saves its allocations.
            let owner = match previous_owners.remove(&slot) {
                Some(previous) if previous == *key => previous,
                _ => key.clone(),
            };
            self.owners.insert(slot, owner);
        }
    }

    /// Moves the samples of the ring to the drop stream and the flow sampler. It must be called before a slot changes its owner.
    pub fn gather(&mut self) -> Result<()> {
        let next = || self.ring.next().map(|element| bytemuck::try_pod_read_unaligned::<Sample>(&element));
        let samples: Vec<Sample> = std::iter::from_fn(next).take(MAX_READ).flatten().collect();
        if samples.is_empty() {
            return Ok(());
        }
        let boot = drops::boot_time()?;
        for sample in samples {
            let owner = self.owners.get(&sample.slot);
            if sample.is_flow_sample() {
                self.flows.add(&sample, owner, MAX_WAITING);
            } else {
                self.drops.add(&sample, owner, boot, MAX_WAITING);
            }
        }
        Ok(())
    }

    pub fn take_drops(&mut self) -> Result<Dropped> {
        self.gather()?;
        let stats = self.stats()?;
        Ok(self.drops.take(&stats))
    }

    pub fn take_flows(&mut self) -> Result<FlowSamples> {
        self.gather()?;
        let totals =
            FlowTotals { packets: self.stats()?.get(Stat::SamplePool), lost_samples: self.lost_in_kernel()? };
        let previous = self.flow_totals.replace(totals).unwrap_or(totals);

        let mut flows = std::mem::take(&mut self.flows);
        flows.packets = totals.packets.saturating_sub(previous.packets);
        flows.lost += totals.lost_samples.saturating_sub(previous.lost_samples);
        Ok(flows)
    }

    fn stats(&self) -> Result<Stats> {
        counters::read_stats(self.stats_map.as_fd())
    }

    fn lost_in_kernel(&self) -> Result<u64> {
        let states = bpf::per_cpu_elements(self.state_map.as_fd(), 0, 1, counters::cpus()?)
            .context(|| "reading the packet tap's state".into())?
            .concat();
        Ok(records::<TapState>(&states).map(|state| state.lost).sum())
    }

    fn write_settings(&self) -> Result<()> {
        bpf::update(self.settings_map.as_fd(), &0u32.to_ne_bytes(), bytemuck::bytes_of(&self.settings))
            .context(|| "configuring the packet tap".into())
    }
}
