//! Estimates the top sources of the packets that rules drop, or would drop in Audit mode.
//!
//! A node samples each rule at a fixed rate, however busy the rule is. The rule's drop rate on that node is therefore shared
//! among its samples, in proportion to their weights.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::net::IpAddr;

use etherparse::{LaxNetSlice, LaxSlicedPacket};
use sluice_proto::v1::DropBatch;

use super::optional_rate::add;
use super::rates::{CounterKey, Rates, qualified_name};
use crate::drops::packet::summary;
use crate::drops::summary::network_of;
use crate::live::view::{RuleSample, Source, Sources};

pub const WINDOW_MS: i64 = 10_000;
/// Limits the memory for a large fleet. The window is shorter while this limit applies.
const MAX_SAMPLES: usize = 20_000;
/// The number of earlier sources that are kept.
const MAX_EARLIER: usize = 200;
pub const MAX_SOURCES: usize = 50;
pub const MAX_RULE_SAMPLES: usize = 8;
/// In a flood from random addresses, every sample has another source, and its share says nothing about that source.
pub const MIN_SAMPLES_FOR_ESTIMATE: usize = 3;

#[derive(Default)]
pub struct Samples {
    current: VecDeque<Sample>,
    /// The last sample of each source that has left the window, the oldest first.
    earlier: VecDeque<Sample>,
}

struct Sample {
    received_ms: i64,
    node: String,
    counter: CounterKey,
    source: IpAddr,
    packet: Vec<u8>,
    length: u32,
    weight: f64,
}

impl Samples {
    /// Ignores frames without an IP source.
    pub fn add(&mut self, now_ms: i64, batch: DropBatch) {
        for drop in batch.drops {
            let Some(sample) = drop.sample else { continue };
            let Some(source) = source_address(&sample.packet) else { continue };
            let policy = qualified_name(&drop.namespace, &drop.policy);
            if self.current.len() == MAX_SAMPLES {
                self.current.pop_front();
            }
            self.current.push_back(Sample {
                received_ms: now_ms,
                node: batch.node.clone(),
                counter: CounterKey {
                    kind: drop.kind,
                    policy,
                    rule: sample.name,
                    verdict: if sample.audited { "audited" } else { "drop" }.to_owned(),
                },
                source,
                packet: sample.packet,
                length: sample.length,
                weight: sample.weight.into(),
            });
        }
    }

    /// Ends the window at `now_ms`, and forgets the earlier sources from before `oldest_ms`.
    pub fn expire(&mut self, now_ms: i64, oldest_ms: i64) {
        let is_outside = |sample: &mut Sample| !(now_ms - WINDOW_MS..=now_ms).contains(&sample.received_ms);
        while let Some(sample) = self.current.pop_front_if(is_outside) {
            self.earlier.push_back(sample);
        }
        let mut seen: HashSet<IpAddr> = self.current.iter().map(|sample| sample.source).collect();
        let newest_first = std::mem::take(&mut self.earlier).into_iter().rev();
        let distinct =
            newest_first.filter(|sample| sample.received_ms >= oldest_ms && seen.insert(sample.source));
        for sample in distinct.take(MAX_EARLIER) {
            self.earlier.push_front(sample);
        }
    }

    /// Returns the nodes that have sent a sample after this time.
    pub fn nodes_since(&self, time_ms: i64) -> HashSet<&str> {
        self.current
            .iter()
            .filter(|sample| sample.received_ms > time_ms)
            .map(|sample| sample.node.as_str())
            .collect()
    }

    pub fn latest_of(&self, counter: &CounterKey) -> Vec<RuleSample> {
        let of_counter = self.current.iter().rev().filter(|sample| sample.counter == *counter);
        let shown = of_counter.take(MAX_RULE_SAMPLES).map(|sample| RuleSample {
            time_ms: sample.received_ms,
            node: sample.node.clone(),
            packet: summary(&sample.packet, sample.length),
        });
        shown.collect()
    }

    pub fn top(&self, rates: &Rates) -> Sources {
        let mut weight_by_counter = BTreeMap::<_, f64>::new();
        for sample in &self.current {
            *weight_by_counter.entry((&sample.node, &sample.counter)).or_default() += sample.weight;
        }
        let estimate_pps = |sample: &Sample| {
            let total = *weight_by_counter.get(&(&sample.node, &sample.counter))?;
            Some(rates.pps(&sample.node, &sample.counter)? * sample.weight / total)
        };
        let rated: Vec<_> = self.current.iter().map(|sample| (sample, estimate_pps(sample))).collect();
        let (distinct, addresses) = rank(&rated, |address| address);
        let (_, networks) = rank(&rated, network_of);
        let earlier = self.earlier.iter().rev().map(|sample| sample.describe(&sample.source)).collect();
        Sources { samples: self.current.len(), distinct, addresses, networks, earlier }
    }
}

impl Sample {
    /// Describes a source whose latest sample this is, without any counts.
    fn describe(&self, source: &impl ToString) -> Source {
        Source {
            source: source.to_string(),
            origin: None,
            samples: 0,
            estimated_pps: None,
            policy: self.counter.policy.clone(),
            rule: self.counter.rule.clone(),
            reason: None,
            audited: self.counter.verdict == "audited",
            packet: summary(&self.packet, self.length),
            time_ms: self.received_ms,
        }
    }
}

/// Groups the samples, each with its packets per second, by a function of their source.
/// Returns the number of groups, and the largest ones.
fn rank<K>(rated: &[(&Sample, Option<f64>)], group_key: impl Fn(IpAddr) -> K) -> (usize, Vec<Source>)
where
    K: std::hash::Hash + Ord + ToString,
{
    struct Group<'a> {
        samples: usize,
        pps: Option<f64>,
        latest: &'a Sample,
    }

    let mut groups = HashMap::new();
    for &(sample, pps) in rated {
        let group =
            groups.entry(group_key(sample.source)).or_insert(Group { samples: 0, pps: None, latest: sample });
        group.samples += 1;
        group.pps = add(group.pps, pps);
        group.latest = sample;
    }

    let estimate = |group: &Group| if group.samples >= MIN_SAMPLES_FOR_ESTIMATE { group.pps } else { None };
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by(|(a_key, a), (b_key, b)| {
        let by_rate = estimate(b).unwrap_or(0.0).total_cmp(&estimate(a).unwrap_or(0.0));
        by_rate.then(b.samples.cmp(&a.samples)).then(a_key.cmp(b_key))
    });

    let largest = groups.iter().take(MAX_SOURCES).map(|(key, group)| Source {
        samples: group.samples,
        estimated_pps: estimate(group),
        ..group.latest.describe(key)
    });
    (groups.len(), largest.collect())
}

fn source_address(frame: &[u8]) -> Option<IpAddr> {
    match LaxSlicedPacket::from_ethernet(frame).ok()?.net? {
        LaxNetSlice::Ipv4(ip) => Some(ip.header().source_addr().into()),
        LaxNetSlice::Ipv6(ip) => Some(ip.header().source_addr().into()),
        LaxNetSlice::Arp(_) => None,
    }
}
