//! Notices a UDP server that rations its answers to new sources, while a flood uses up the ration.
//!
//! OpenVPN answers 100 first packets in 10 s, and some games ten per second. Real clients then lose at rates far below any threshold.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;

use super::window::Window;
use crate::detect::MAX_EVIDENCE;
use crate::standby::node::NodeSample;
use crate::standby::proposal::Proposal;
use crate::standby::rule::Rule;
use crate::tuning::TUNING;

/// The seconds of answers from which the usual rate is taken.
const HISTORY_SECONDS: usize = 60;
/// Fewer ignored new sources per second are no surge. Scanners stay below that.
const MIN_IGNORED_PER_SECOND: f64 = 20.0;
/// A surge is judged after this time, which covers a server's period for rations.
const MIN_SURGE_MS: i64 = 9_000;
/// A surge ends after this time without new sources. A flood may spend such a pause on repeating its packets.
const MAX_PAUSE_MS: i64 = 6_000;
/// A server that has answered fewer sources during the surge just ignores junk.
const MIN_ANSWERS: f64 = 20.0;
/// The proposal is this share of the rate that the server has answered. A short surge overestimates that rate up to twofold.
const PROPOSED_SHARE: f64 = 0.4;

#[derive(Default)]
pub struct Starvation {
    /// The new flows that the node has answered in each of the last seconds before a surge, and in the current second.
    history: VecDeque<f64>,
    answered_in_second: f64,
    /// When each of the last flows was answered. Its repeated packets share that reaction, and must not count again.
    answered_at: HashMap<(IpAddr, Option<u16>), i64>,
    ignored: Window,
    /// The last ignored samples of a surge.
    evidence: VecDeque<NodeSample>,
    surge: Option<Surge>,
}

#[derive(Default)]
struct Surge {
    began: i64,
    /// When new sources last surged.
    seen_at: i64,
    seconds: f64,
    answered: f64,
}

impl Starvation {
    pub fn add_answered(&mut self, sample: &NodeSample, arrived: i64) {
        if self.answered_at.insert((sample.packet.source(), sample.packet.source_port()), arrived).is_none() {
            self.answered_in_second += f64::from(sample.rate);
        }
    }

    pub fn add_ignored(&mut self, sample: &NodeSample, counted_at: i64, arrived: i64) {
        self.ignored.add(sample, counted_at, arrived);
        if self.surge.is_some() {
            self.evidence.push_back(sample.clone());
            self.evidence.drain(..self.evidence.len().saturating_sub(MAX_EVIDENCE / 2));
        }
    }

    /// Ends an interval.
    pub fn advance(&mut self, starts_second: bool, now: i64) {
        self.ignored.expire(now);
        if !starts_second {
            return;
        }
        self.ignored.forget_old_sources(now);
        self.answered_at.retain(|_, answered_at| now - *answered_at <= MAX_PAUSE_MS);
        self.answered_at.shrink_to_fit();
        let answered = std::mem::take(&mut self.answered_in_second);
        let is_surge = self.ignored.rate_of_new_sources()
            > MIN_IGNORED_PER_SECOND.max(TUNING.baseline_factor * self.usual());
        if is_surge {
            self.surge.get_or_insert(Surge { began: now, ..Surge::default() }).seen_at = now;
        }
        if let Some(surge) = self.surge.as_mut().filter(|surge| now - surge.seen_at <= MAX_PAUSE_MS) {
            surge.seconds += 1.0;
            surge.answered += answered;
        } else {
            self.surge = None;
            self.evidence = VecDeque::new();
            self.history.push_back(answered);
            self.history.drain(..self.history.len().saturating_sub(HISTORY_SECONDS));
        }
    }

    pub fn is_surging(&self) -> bool {
        self.surge.is_some()
    }

    /// Returns a rate of new flows that the server answers, if it is starving its clients.
    pub fn safe_rate(&self) -> Option<u32> {
        let surge = self
            .surge
            .as_ref()
            .filter(|surge| surge.seen_at - surge.began >= MIN_SURGE_MS && surge.answered >= MIN_ANSWERS)?;
        let answered = surge.answered / surge.seconds;
        let needed = TUNING.surge_factor * self.usual();
        // A server that answers no more than usual has recognised the flood, and still serves its clients.
        (answered > needed).then(|| (PROPOSED_SHARE * answered).max(needed).ceil() as u32)
    }

    pub fn proposal(&self, rule: Rule) -> Option<Proposal> {
        let samples = self.evidence.iter().cloned().collect();
        Some(Proposal { rule, samples, began: self.surge.as_ref()?.began, rate: self.ignored.rate() })
    }

    /// Returns the median of the answers per second. The server's first answers to the flood would distort a mean.
    fn usual(&self) -> f64 {
        let mut seconds = Vec::from_iter(self.history.iter().copied());
        seconds.sort_by(f64::total_cmp);
        seconds.get(seconds.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }
}
