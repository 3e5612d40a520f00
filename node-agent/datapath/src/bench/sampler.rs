//! Runs the packet tap of a program that was loaded with private maps.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use aya::maps::{Map, MapData, RingBuf};
use sluice_abi::{SAMPLE_RING, Sample, Sampling, SamplingRate, SharedMap};

use crate::bpf;
use crate::load::Loaded;
use crate::tap::drops;

/// The ring has a header of eight bytes for each sample.
const CAPACITY: usize = SAMPLE_RING as usize / (size_of::<Sample>() + 8);
/// Longer than any benchmark.
const DAY: Duration = Duration::from_secs(86_400);

pub struct Sampler {
    ring: RingBuf<MapData>,
    rate: u32,
    settings_map: OwnedFd,
    settings: Sampling,
}

impl Sampler {
    /// Makes `loaded` sample one in `rate` packets, or none for 0. `watches_drops` also turns the drop stream on.
    pub fn start(loaded: &Loaded, rate: u32, watches_drops: bool) -> io::Result<Sampler> {
        let map = |map| loaded.shared(map).map_err(io::Error::other);
        let mut settings = Sampling::default();
        let drop_stream_duration = if watches_drops { DAY } else { Duration::ZERO };
        drops::configure(&mut settings, drop_stream_duration).map_err(io::Error::other)?;
        let settings_map = map(SharedMap::Sampling)?.try_clone_to_owned()?;

        let ring_map = map(SharedMap::Samples)?.try_clone_to_owned()?;
        let ring = MapData::from_fd(ring_map).and_then(Map::from_map_data).and_then(RingBuf::try_from);
        let sampler = Sampler { ring: ring.map_err(io::Error::other)?, rate, settings_map, settings };
        sampler.set_rate(rate)?;
        Ok(sampler)
    }

    /// Overrides a rate that the program has lowered, as an agent does after each read.
    pub fn set_rate(&self, rate: u32) -> io::Result<()> {
        let settings = Sampling { threshold: SamplingRate::uniform(rate).threshold(), ..self.settings };
        bpf::update(self.settings_map.as_fd(), &0u32.to_ne_bytes(), bytemuck::bytes_of(&settings))
    }

    /// Returns the number of packets that fills half of the ring.
    pub fn max_packets(&self) -> u32 {
        (CAPACITY as u32 / 2).saturating_mul(self.rate)
    }

    /// Empties the ring.
    pub fn take(&mut self) -> Vec<Sample> {
        std::iter::from_fn(|| self.ring.next().map(|sample| bytemuck::pod_read_unaligned(&sample))).collect()
    }

    /// Empties the ring, and returns the number of packets that its flow samples stand for.
    pub fn drain(&mut self) -> u64 {
        self.take().iter().filter(|sample| sample.is_flow_sample()).map(|sample| u64::from(sample.rate)).sum()
    }
}
