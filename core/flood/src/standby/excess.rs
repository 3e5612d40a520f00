//! Sums up by how much one kind of unwanted traffic exceeds the threshold.
//!
//! This is a CUSUM test. A large flood trips it at once and a small one later, while the noise of sparse samples does not.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use super::node::NodeSample;
use super::proposal::Proposal;
use super::rule::Rule;
use super::senders::Senders;
use super::waiting::Wait;
use crate::detect::Rate;

/// The excess must also amount to this many samples.
const MIN_SAMPLES: f64 = 12.0;
const KEPT_SAMPLES: usize = 64;
/// The traffic exceeds the threshold while the excess amounts to more than this many samples.
const EXCEEDING_SAMPLES: f64 = 2.0;
/// The history of handshakes counts for this long. After a longer pause, a flood counts as a new one.
const FRESH_MS: i64 = 1_000;
const MAX_EXCESSES: usize = 256;
/// An excess without samples is forgotten after this time.
const IDLE_MS: i64 = 5_000;

/// By the widest rule for their traffic, and the time that their samples have waited.
#[derive(Default)]
pub(super) struct Excesses(BTreeMap<(Rule, Wait), Excess>);

impl Excesses {
    /// Returns the excess of this rule and wait, which it adds if necessary. Returns `None` if a new excess has no room.
    pub fn of(&mut self, wide: Rule, wait: Wait, now: i64) -> Option<&mut Excess> {
        if self.0.len() >= MAX_EXCESSES && !self.0.contains_key(&(wide, wait)) {
            return None;
        }
        let excess = self.0.entry((wide, wait)).or_default();
        excess.used_at = now;
        Some(excess)
    }

    pub fn with_wait(&mut self, wait: Wait) -> impl Iterator<Item = (Rule, &mut Excess)> {
        let matching = self.0.iter_mut().filter(move |((_, excess_wait), _)| *excess_wait == wait);
        matching.map(|((wide, _), excess)| (*wide, excess))
    }

    /// Yields the rules whose traffic exceeds the threshold at present.
    pub fn positive(&self) -> impl Iterator<Item = Rule> {
        self.0.iter().filter(|(_, excess)| excess.is_positive()).map(|((wide, _), _)| *wide)
    }

    /// Removes the excesses at zero if the table is full. A node with many services must keep room for the one that is attacked next.
    pub fn make_room(&mut self) {
        if self.0.len() >= MAX_EXCESSES {
            self.0.retain(|_, excess| excess.is_positive());
        }
    }

    /// Lets the known senders that have surged add to their excesses again.
    pub fn end_exemptions(&mut self, senders: &Senders) {
        for ((wide, _), excess) in self.0.iter_mut().filter(|(_, excess)| !excess.known_senders.is_empty()) {
            let surging = senders.surging(wide);
            excess.known_senders.retain(|source| !surging.contains(source));
        }
    }

    pub fn forget_idle(&mut self, now: i64) {
        self.0.retain(|_, excess| now - excess.used_at < IDLE_MS);
    }
}

#[derive(Default)]
pub(super) struct Excess {
    /// The excess, in seconds of traffic at the threshold.
    seconds: f64,
    /// The load of the last sample.
    last_load: f64,
    /// The last samples that added to it.
    pub samples: VecDeque<ExcessSample>,
    /// One-way senders that have been here before. Their traffic is no flood.
    pub known_senders: BTreeSet<IpAddr>,
    handshakes: Option<Handshakes>,
    /// The arrival of the first and of the last sample of the current flood.
    pub began: i64,
    latest: i64,
    /// The time in which its first samples arrived. It is long if the agent was busy, as with a new plan.
    first_interval_ms: i64,
    /// The last arrival that exceeded the threshold.
    exceeded_at: Option<i64>,
    /// Its packets and bits so far.
    volume: Rate,
    /// The arrival of the first sample which showed that its UDP port had sent something during the flood.
    active_at: Option<i64>,
    used_at: i64,
    /// No rule is proposed before this time.
    pub not_before: i64,
}

pub(super) struct ExcessSample {
    pub sample: NodeSample,
    pub arrived: i64,
}

/// The outcomes of the last SYNs.
#[derive(Clone, Copy)]
struct Handshakes {
    /// One bit for each, set if it completed no handshake.
    failures: u16,
    last_at: i64,
}

impl Excess {
    pub fn add(&mut self, sample: NodeSample, arrived: i64, load: f64) {
        let counts = load > 0.0 && !self.known_senders.contains(&sample.packet.source());
        if !counts {
            return;
        }
        let follows_pause = self.exceeded_at.is_none_or(|exceeded_at| arrived - exceeded_at > FRESH_MS);
        if follows_pause && arrived != self.began {
            self.begin_flood(arrived);
        }

        // Samples that have waited for a reaction come after newer ones.
        self.began = self.began.min(arrived);
        self.latest = self.latest.max(arrived);
        self.volume = self.volume.plus(Rate::of(sample.rate.into(), sample.captured.length));
        self.seconds += load;
        self.last_load = load;
        self.samples.push_back(ExcessSample { sample, arrived });
        self.samples.drain(..self.samples.len().saturating_sub(KEPT_SAMPLES));
    }

    fn begin_flood(&mut self, arrived: i64) {
        self.volume = Rate::default();
        self.began = arrived;
        self.latest = arrived;
        self.first_interval_ms = 0;
        self.active_at = None;
    }

    pub fn subtract(&mut self, load: f64) {
        self.seconds -= load;
    }

    /// Subtracts the traffic that the threshold allows in an interval.
    pub fn end_interval(&mut self, allowed_seconds: f64, interval_ms: i64) {
        if self.first_interval_ms == 0 {
            self.first_interval_ms = interval_ms;
        }
        self.seconds = (self.seconds - allowed_seconds).max(0.0);
        if self.seconds > EXCEEDING_SAMPLES * self.last_load
            && let Some(last) = self.samples.back()
        {
            self.exceeded_at = Some(last.arrived);
        }
    }

    /// Whether there is a flood. Ordinary traffic may reach an excess of `burst_seconds`.
    pub fn has_tripped(&self, burst_seconds: f64) -> bool {
        self.seconds > burst_seconds.max(MIN_SAMPLES * self.last_load)
    }

    /// Returns the rule with the samples that it matches.
    pub fn proposal(&self, rule: Rule) -> Proposal {
        let samples = self.samples.iter().map(|kept| &kept.sample);
        let samples = samples.filter(|sample| rule.matches(&sample.packet)).cloned().collect();
        let lasted_ms = self.first_interval_ms.max(1) + self.latest - self.began;
        Proposal { rule, samples, began: self.began, rate: self.volume.scaled(1e3 / lasted_ms as f64) }
    }

    /// Notes when the port of a sample had last sent, as of the sample's arrival.
    pub fn note_activity(&mut self, sent_at: i64, arrived: i64) {
        if self.active_at.is_none() && sent_at > self.began {
            self.active_at = Some(arrived);
        }
    }

    /// Whether the server has ignored the flood while it was running. A stalled or restarting server sends nothing at all.
    pub fn is_ignored_by_choice(&self) -> bool {
        let (Some(active_at), Some(last)) = (self.active_at, self.samples.back()) else { return false };
        last.arrived - active_at >= Wait::Handshake.milliseconds()
    }

    fn is_positive(&self) -> bool {
        self.seconds > 0.0
    }

    pub fn reset(&mut self) {
        self.seconds = 0.0;
        self.samples.clear();
    }

    pub fn note_handshake(&mut self, has_failed: bool, now: i64) {
        let earlier = self.fresh_failures(now).unwrap_or(0);
        self.handshakes = Some(Handshakes { failures: earlier << 1 | u16::from(has_failed), last_at: now });
    }

    /// Returns the share of failed handshakes, if the node has lately seen the outcome of any.
    pub fn failed_share(&self, now: i64) -> Option<f64> {
        let failures = self.fresh_failures(now)?;
        Some(f64::from(failures.count_ones()) / f64::from(u16::BITS))
    }

    fn fresh_failures(&self, now: i64) -> Option<u16> {
        let handshakes = self.handshakes?;
        (now - handshakes.last_at < FRESH_MS).then_some(handshakes.failures)
    }
}
