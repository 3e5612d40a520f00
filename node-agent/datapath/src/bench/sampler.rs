//! Runs the flow sampler of a program that was loaded with private maps.

use std::io;
use std::os::fd::AsFd;

use aya::maps::{Map, MapData, RingBuf};
use sluice_abi::{SAMPLE_RING, Sample, Sampling, SharedMap};

use crate::bpf;
use crate::load::Loaded;

/// The ring has a header of eight bytes for each sample.
const CAPACITY: usize = SAMPLE_RING as usize / (size_of::<Sample>() + 8);

pub struct Sampler {
    ring: RingBuf<MapData>,
    rate: u32,
}

impl Sampler {
    /// Makes `loaded` sample one in `rate` packets.
    pub fn start(loaded: &Loaded, rate: u32) -> io::Result<Sampler> {
        let map = |map| loaded.shared(map).map_err(io::Error::other);
        let settings = Sampling { threshold: u64::MAX / u64::from(rate.max(1)), ..Sampling::default() };
        bpf::update(map(SharedMap::Sampling)?.as_fd(), &0u32.to_ne_bytes(), bytemuck::bytes_of(&settings))?;
        let ring =
            MapData::from_fd(map(SharedMap::Samples)?.try_clone_to_owned()?).and_then(Map::from_map_data);
        Ok(Sampler { ring: ring.and_then(RingBuf::try_from).map_err(io::Error::other)?, rate })
    }

    /// The number of packets that fills half of the ring.
    pub fn max_packets(&self) -> u32 {
        (CAPACITY as u32 / 2).saturating_mul(self.rate)
    }

    /// Empties the ring, and returns the number of packets that its samples stand for.
    pub fn drain(&mut self) -> u64 {
        std::iter::from_fn(|| self.ring.next().map(drop)).count() as u64 * u64::from(self.rate)
    }
}
