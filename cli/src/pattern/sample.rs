//! Reads a uniform sample of a capture in bounded memory.

use std::path::Path;

use anyhow::Context;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_flood::mine::Packet;

use crate::pcap;

#[derive(Default)]
pub struct Sample {
    pub packets: Vec<Packet>,
    /// The number of IP packets in the capture.
    pub total: usize,
}

impl Sample {
    /// Keeps at most `limit` IP packets, by reservoir sampling with a fixed seed.
    pub fn read(path: &Path, limit: usize) -> anyhow::Result<Sample> {
        let mut frames = pcap::open(path)?;
        let mut random = StdRng::seed_from_u64(0);
        let mut sample = Sample::default();
        while let Some(frame) = frames.next_frame().with_context(|| path.display().to_string())? {
            let wire_length = u32::try_from(frame.bytes.len()).unwrap_or(u32::MAX);
            let Some(packet) = Packet::parse(&frame.bytes[..frame.captured], wire_length) else { continue };
            sample.total += 1;
            if sample.packets.len() < limit {
                sample.packets.push(packet);
            } else if let Some(slot) = sample.packets.get_mut(random.random_range(0..sample.total)) {
                *slot = packet;
            }
        }
        Ok(sample)
    }
}
