//! Runs live packets through a program, and records everything that the program does with them.

use std::collections::BTreeMap;
use std::time::Duration;

use sluice_abi::{Counted, Counter, Sample, Stat};
use sluice_address_set::AddressSet;
use sluice_datapath::bench::Sampler;
use sluice_datapath::load::{LoadSpec, Loaded, load};
use sluice_datapath::test_run::XdpAction;
use sluice_datapath::{Capture, CaptureOptions};
use sluice_plan::NodePlan;

/// Each frame is sent this often.
pub const REPEATS: u64 = 3;

#[derive(Default)]
pub struct Node {
    pub plan: NodePlan,
    pub sets: BTreeMap<String, AddressSet>,
    pub addresses: Vec<std::net::IpAddr>,
    pub samples: bool,
    pub watches_drops: bool,
    pub captures: bool,
    pub has_later_program: bool,
    /// Frames that the node has sent.
    pub sent: Vec<Vec<u8>>,
}

#[derive(Debug, PartialEq)]
pub struct Observed {
    /// Each verdict, with the bytes by which the frame grew.
    pub verdicts: Vec<(XdpAction, usize)>,
    pub frames: Vec<Vec<u8>>,
    /// The counters that are not zero, by slot.
    pub counters: Vec<(u32, Counted, Counter)>,
    pub statistics: Vec<(Stat, u64)>,
    pub samples: Vec<Sample>,
    pub captured: usize,
}

impl Observed {
    pub fn all_get(&self, verdict: XdpAction) -> bool {
        self.verdicts.iter().all(|(actual, _)| *actual == verdict)
    }

    pub fn counted(&self, wanted: Counted) -> u64 {
        let counters = self.counters.iter().filter(|(_, counted, _)| *counted == wanted);
        counters.map(|(.., counter)| counter.packets).sum()
    }
}

impl Node {
    pub fn load(&self, without_fast_path: bool) -> Loaded {
        self.load_with(without_fast_path, self.capture().as_ref(), false)
    }

    /// Asserts that the fast path changes nothing.
    pub fn observe_both(&self, frames: &[Vec<u8>], ingress: u32) -> Observed {
        let [with, without] =
            [false, true].map(|without_fast_path| self.observe(without_fast_path, frames, ingress));
        assert_eq!(with.verdicts, without.verdicts);
        assert_eq!(with.counters, without.counters);
        assert_eq!(with, without);
        with
    }

    fn capture(&self) -> Option<Capture> {
        let capture = self.captures.then(|| Capture::new(CaptureOptions::default()).unwrap());
        capture.inspect(|capture| capture.run_for(Duration::from_secs(60)).unwrap())
    }

    fn load_with(&self, without_fast_path: bool, capture: Option<&Capture>, has_test_clock: bool) -> Loaded {
        let (samples, capture) = (self.samples || !self.sent.is_empty(), capture.map(Capture::parts));
        let spec = LoadSpec {
            without_fast_path,
            samples,
            capture,
            has_test_clock,
            has_later_program: self.has_later_program,
            standby_slots: Vec::from_iter((!self.plan.standby.is_empty()).then_some(63)),
            ..LoadSpec::everything(&self.plan)
        };
        let loaded = load(&self.plan, &spec).unwrap_or_else(|error| panic!("{error}"));
        if has_test_clock {
            loaded.set_clock(Duration::from_secs(1_000)).unwrap();
        }
        loaded.set_surroundings(&self.plan, &self.addresses).unwrap();
        loaded.put_sets(&self.plan, &self.sets).unwrap();
        if !self.sent.is_empty() {
            loaded.record_sent(&self.sent).unwrap();
        }
        loaded
    }

    fn observe(&self, without_fast_path: bool, frames: &[Vec<u8>], ingress: u32) -> Observed {
        use {Counted::*, Stat::*};
        let capture = self.capture();
        // A challenge's cookie changes every minute, so two observations need the same time.
        let loaded = self.load_with(without_fast_path, capture.as_ref(), true);
        let mut sampler = Sampler::start(&loaded, self.samples.into(), self.watches_drops).unwrap();
        let run = |frame: &Vec<u8>| {
            let (verdict, sent) = loaded.run_live(frame, ingress).unwrap();
            ((verdict, sent.len().saturating_sub(frame.len())), sent)
        };
        let (verdicts, frames) = (0..REPEATS).flat_map(|_| frames).map(run).unzip();
        let kinds = [Pass, Drop, Next, Audited, Counted::Oversize, Continue];
        let counters = (0..loaded.config().slots).flat_map(|slot| kinds.map(|counted| (slot, counted)));
        let counters =
            counters.map(|(slot, counted)| (slot, counted, loaded.live_counter(slot, counted).unwrap()));
        let statistics = [
            Packets,
            SamplePool,
            Malformed,
            FailsafePassed,
            Transmitted,
            Decapsulated,
            HopLimitExceeded,
            Unmarked,
        ];
        Observed {
            verdicts,
            frames,
            counters: counters.filter(|(.., counter)| counter.packets != 0).collect(),
            statistics: statistics.map(|stat| (stat, loaded.live_stat(stat).unwrap())).into(),
            samples: sampler.take().into_iter().map(|sample| Sample { time: 0, ..sample }).collect(),
            captured: capture.map_or(0, |capture| capture.take(usize::MAX).unwrap().packets.len()),
        }
    }
}
