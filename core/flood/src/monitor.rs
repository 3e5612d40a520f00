//! The entry point of detection: one detector for each protection. All times are milliseconds of a monotonic clock.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use ipnet::IpNet;
use sluice_plan::Load;

use crate::detect::{Capacity, Detector, FloodReport, Sample, Sender, Settings, Suspect, Tally, UsualRates};
use crate::shares::Shares;
use crate::standby::LoadReport;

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
    /// The [lowered thresholds](Detector::lowered) by protection uid, for those that have any.
    pub lowered: BTreeMap<String, Vec<(IpNet, u32)>>,
    /// The [divided capacities](Shares::divided) by protection uid.
    pub divided: BTreeMap<String, Vec<(Load, sluice_plan::Capacity)>>,
}

pub struct Monitor {
    /// By protection uid.
    detectors: BTreeMap<String, ProtectionDetector>,
    shares: Shares,
    capacity: Capacity,
}

struct ProtectionDetector {
    detector: Detector,
    protection: Arc<WatchedProtection>,
}

impl Monitor {
    /// `capacity` applies to each protection.
    pub fn new(capacity: Capacity) -> Monitor {
        Monitor { detectors: BTreeMap::new(), shares: Shares::default(), capacity }
    }

    /// Replaces the protections. One that remains keeps its rates and its baseline.
    pub fn configure(&mut self, watched: &Watched, now: i64) {
        let mut previous = std::mem::take(&mut self.detectors);
        for (uid, protection) in watched {
            let mut detector = match previous.remove(uid) {
                Some(kept) => kept.detector,
                None => Detector::new(Settings::default(), self.capacity, now).inheriting(&protection.usual),
            };
            detector.configure(protection.settings.clone());
            self.detectors
                .insert(uid.clone(), ProtectionDetector { detector, protection: protection.clone() });
        }
    }

    pub fn protections(&self) -> impl Iterator<Item = &WatchedProtection> {
        self.detectors.values().map(|watched| &*watched.protection)
    }

    /// Whether the protection with this uid selects the node.
    pub fn selects(&self, uid: &str, node: &str) -> bool {
        self.detectors.get(uid).is_some_and(|watched| watched.protection.nodes.contains(node))
    }

    pub fn observe(&mut self, sender: &Sender, samples: &[Sample], now: i64) {
        for ProtectionDetector { detector, protection } in self.detectors.values_mut() {
            if sender.is_switch || protection.nodes.contains(&*sender.name) {
                detector.observe(sender, samples, now);
            }
        }
    }

    pub fn observe_loads(&mut self, node: &str, report: &LoadReport, now: i64) {
        if self.selects(&report.protection, node) {
            self.shares.observe(node, report, now);
        }
    }

    /// Returns each suspect with the uid of its protection. [`Suspect::analyse`] is slow, so call it on another thread.
    pub fn tick(&mut self, now: i64) -> Vec<(String, Suspect)> {
        self.shares.tick(now);
        let mut suspects = Vec::new();
        for (uid, watched) in &mut self.detectors {
            for suspect in watched.detector.tick(now) {
                suspects.push((uid.clone(), suspect));
            }
        }
        suspects
    }

    /// Returns each protection's [unwanted packets](Detector::take_tally), by its uid.
    pub fn take_tallies(&mut self, now: i64) -> BTreeMap<String, Tally> {
        self.detectors
            .iter_mut()
            .map(|(uid, watched)| (uid.clone(), watched.detector.take_tally(now)))
            .collect()
    }

    pub fn report(&self) -> Report {
        let mut report = Report { divided: self.shares.divided(), ..Report::default() };
        for (uid, ProtectionDetector { detector, .. }) in &self.detectors {
            for (name, flood) in detector.known_floods() {
                report.floods.insert(name.to_owned(), flood);
            }
            let usual = detector.usual_rates();
            if !usual.is_empty() {
                report.usual.insert(uid.clone(), usual);
            }
            let lowered = detector.lowered();
            if !lowered.is_empty() {
                report.lowered.insert(uid.clone(), lowered);
            }
            report.baseline_samples.insert(uid.clone(), detector.baseline_samples() as u64);
        }
        report
    }
}
