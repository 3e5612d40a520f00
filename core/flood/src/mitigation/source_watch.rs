//! Follows the sources of the floods that have a rule. The detector no longer analyses those floods.

use std::collections::BTreeMap;

use rand::prelude::*;
use rand::rngs::SmallRng;

use crate::detect::{Fate, Rate, Sample, Settings, Sources};
use crate::mine::Packet;
use crate::tuning::TUNING;

/// A record gets new sources this often.
pub(super) const SOURCES_MS: i64 = 10_000;
/// One sample in this many is read, because the detector has already spent time on each.
const THINNING: u32 = 4;
/// The least and the most samples that describe a flood.
const MIN_SAMPLES: usize = 20;
const MAX_SAMPLES: usize = 500;

pub struct SourceWatch {
    /// By the name of a record.
    windows: BTreeMap<String, Window>,
    began: i64,
    random: SmallRng,
}

#[derive(Default)]
struct Window {
    /// A uniform choice among the `seen` samples.
    packets: Vec<Packet>,
    seen: usize,
    /// The packets and bits that the samples stand for.
    volume: Rate,
}

impl SourceWatch {
    /// All of its times are milliseconds of one monotonic clock.
    pub fn new(now: i64) -> SourceWatch {
        SourceWatch { windows: BTreeMap::new(), began: now, random: SmallRng::seed_from_u64(now as u64) }
    }

    /// Takes samples that count for the protection with these settings.
    pub fn observe(&mut self, settings: &Settings, samples: &[Sample]) {
        if settings.known.is_empty() {
            return;
        }
        for sample in samples.iter().filter(|sample| !sample.reaction.is_welcome()) {
            let is_drawn = self.random.random_range(0..THINNING) == 0;
            if !is_drawn {
                continue;
            }
            let Some(packet) = Packet::parse(sample.header, sample.length) else { continue };
            let Some((position, _)) = settings.flood_of(&packet, sample.fate == Fate::Defended) else {
                continue;
            };
            let window = self.windows.entry(settings.known[position].name.clone()).or_default();
            window.add(sample, packet, &mut self.random);
        }
    }

    /// Returns new sources by the name of their record, if they are due. A flood that has stopped gets none, because the remaining
    /// packets may come from clients.
    pub fn take<'a>(
        &mut self,
        protections: impl Iterator<Item = &'a Settings>,
        now: i64,
    ) -> BTreeMap<String, Sources> {
        if now - self.began < SOURCES_MS {
            return BTreeMap::new();
        }
        let seconds = (now - self.began) as f64 / 1e3;
        self.began = now;
        let windows = std::mem::take(&mut self.windows);

        let mut sources = BTreeMap::new();
        for settings in protections {
            let min_volume = settings.floor().scaled(TUNING.release_share * seconds);
            for flood in &settings.known {
                if let Some(window) = windows.get(&flood.name)
                    && window.seen >= MIN_SAMPLES
                    && window.volume.exceeds(min_volume)
                {
                    let packets = Vec::from_iter(&window.packets);
                    sources.insert(flood.name.clone(), Sources::of(&packets, &flood.patterns));
                }
            }
        }
        sources
    }
}

impl Window {
    /// Keeps the packet by reservoir sampling.
    fn add(&mut self, sample: &Sample, packet: Packet, random: &mut SmallRng) {
        let packets = f64::from(sample.rate) * f64::from(THINNING);
        self.volume = self.volume.plus(Rate::of(packets, sample.length));
        self.seen += 1;
        if self.packets.len() < MAX_SAMPLES {
            self.packets.push(packet);
        } else if let Some(replaced) = self.packets.get_mut(random.random_range(0..self.seen)) {
            *replaced = packet;
        }
    }
}
