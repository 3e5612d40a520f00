//! The entry point of detection: one detector for each protection. All times are milliseconds of a monotonic clock.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use ipnet::IpNet;

use crate::detect::{Capacity, Detector, FloodReport, Sample, Sender, Settings, Suspect, UsualRates};

/// The protections that a monitor watches, by uid.
pub type Watched = BTreeMap<String, Arc<WatchedProtection>>;

pub struct WatchedProtection {
    pub settings: Settings,
    /// The nodes whose samples count. Samples from switches count for every protection.
    pub nodes: HashSet<String>,
    /// The initial usual rates of a new detector.
    pub usual: Vec<UsualRates>,
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    /// By mitigation name.
    pub floods: BTreeMap<String, FloodReport>,
    /// By protection uid.
    pub baseline_samples: BTreeMap<String, u64>,
    /// By protection uid, for those that have any.
    pub usual: BTreeMap<String, Vec<UsualRates>>,
    /// The [lowered thresholds](Detector::lowered), likewise.
    pub lowered: BTreeMap<String, Vec<(IpNet, u32)>>,
}

pub struct Monitor {
    detectors: BTreeMap<String, (Detector, Arc<WatchedProtection>)>,
    capacity: Capacity,
}

impl Monitor {
    /// `capacity` applies to each protection.
    pub fn new(capacity: Capacity) -> Monitor {
        Monitor { detectors: BTreeMap::new(), capacity }
    }

    /// Replaces the protections. One that remains keeps its rates and its baseline.
    pub fn configure(&mut self, watched: &Watched, now: i64) {
        let mut known = std::mem::take(&mut self.detectors);
        for (uid, protection) in watched {
            let new = || Detector::new(Settings::default(), self.capacity, now).inheriting(&protection.usual);
            let mut detector = known.remove(uid).map_or_else(new, |(detector, _)| detector);
            detector.configure(protection.settings.clone());
            self.detectors.insert(uid.clone(), (detector, protection.clone()));
        }
    }

    pub fn protections(&self) -> impl Iterator<Item = &WatchedProtection> {
        self.detectors.values().map(|(_, protection)| &**protection)
    }

    /// Whether the protection with this uid selects the node.
    pub fn selects(&self, uid: &str, node: &str) -> bool {
        self.detectors.get(uid).is_some_and(|(_, protection)| protection.nodes.contains(node))
    }

    pub fn observe(&mut self, sender: &Sender, samples: &[Sample], now: i64) {
        for (detector, protection) in self.detectors.values_mut() {
            if sender.is_switch || protection.nodes.contains(&*sender.name) {
                detector.observe(sender, samples, now);
            }
        }
    }

    /// Returns each suspect with the uid of its protection. [`Suspect::analyse`] is slow, so call it on another thread.
    pub fn tick(&mut self, now: i64) -> Vec<(String, Suspect)> {
        let detectors = self.detectors.iter_mut();
        detectors
            .flat_map(|(uid, (detector, _))| std::iter::repeat(uid).cloned().zip(detector.tick(now)))
            .collect()
    }

    pub fn report(&self) -> Report {
        let mut report = Report::default();
        for (uid, (detector, _)) in &self.detectors {
            report.floods.extend(detector.known_floods().map(|(name, flood)| (name.to_owned(), flood)));
            report
                .usual
                .extend(Some((uid.clone(), detector.usual_rates())).filter(|(_, usual)| !usual.is_empty()));
            report.lowered.extend(Some((uid.clone(), detector.lowered())).filter(|(_, all)| !all.is_empty()));
            report.baseline_samples.insert(uid.clone(), detector.baseline_samples() as u64);
        }
        report
    }
}
