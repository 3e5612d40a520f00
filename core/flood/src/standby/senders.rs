//! Finds the senders that a defence would hold back, before any flood: one-way streams, proxies, resolvers and monitors.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use sluice_plan::protocol::{ICMP, ICMPV6, UDP};

use super::node::NodeSample;
use super::rule::Rule;
use super::waiting::SECOND;
use crate::mine::{MAX_SPARED, Reaction};
use crate::tuning::TUNING;

const CAPACITY: usize = 8_192;
/// A sender is forgotten after one of these silences. It is shorter in a crowded table, and for a sender that no rule would spare.
const SHORT_SILENCE_MS: i64 = 3_000;
const MEDIUM_SILENCE_MS: i64 = 30_000;
const LONG_SILENCE_MS: i64 = 600_000;

/// A one-way sender is exempt up to the threshold, or up to a multiple of its rate in this first time.
const FIRST_RATE_MS: i64 = 2_500;

/// A source, with the service to which it sends.
#[derive(PartialEq, Eq, Hash)]
struct Key {
    source: IpAddr,
    destination: IpAddr,
    protocol: u8,
    /// 0 in a protocol without ports.
    port: u16,
}

#[derive(Default)]
pub(super) struct Senders(HashMap<Key, Sender>);

struct Sender {
    first_seen: i64,
    last_seen: i64,
    /// Estimates of its new flows that the node has served, and of its other packets.
    served: f64,
    ignored: f64,
    /// `None` until the node ignores a packet.
    stream: Option<Stream>,
}

/// The packets of a sender that the node ignores.
struct Stream {
    began: i64,
    /// Its packets in the first [`FIRST_RATE_MS`].
    first_packets: f64,
    /// The start of the second that is being counted, and its packets.
    second_began: i64,
    packets_in_second: f64,
    surged_at: Option<i64>,
}

impl Stream {
    fn new(now: i64) -> Stream {
        Stream { began: now, first_packets: 0.0, second_began: now, packets_in_second: 0.0, surged_at: None }
    }

    fn add(&mut self, packets: f64, threshold: f64, now: i64) {
        if now - self.began < FIRST_RATE_MS {
            self.first_packets += packets;
            return;
        }
        if now - self.second_began >= SECOND {
            self.second_began = now;
            self.packets_in_second = 0.0;
        }
        self.packets_in_second += packets;
        let first_rate = self.first_packets * 1e3 / FIRST_RATE_MS as f64;
        if self.packets_in_second > threshold.max(TUNING.baseline_factor * first_rate) {
            self.surged_at = Some(now);
        }
    }
}

impl Sender {
    fn is_known(&self) -> bool {
        self.last_seen - self.first_seen >= TUNING.known_after_ms
    }

    fn is_busy(&self) -> bool {
        self.served * 1e3 >= TUNING.busy_source_per_second * (self.last_seen - self.first_seen) as f64
    }

    /// Whether the node has ignored nearly all of its packets for a while. A few answers do not count, because another client may
    /// share its address.
    fn is_one_way(&self) -> bool {
        let is_lasting = |stream: &Stream| self.last_seen - stream.began >= TUNING.known_after_ms;
        self.stream.as_ref().is_some_and(is_lasting)
            && self.served < TUNING.overload_answer_share * self.ignored
    }

    /// Whether its ignored packets have lately exceeded the bound of its exemption.
    fn has_surged(&self) -> bool {
        let surged_at = self.stream.as_ref().and_then(|stream| stream.surged_at);
        surged_at.is_some_and(|surged_at| self.last_seen - surged_at < TUNING.rearm_delay_ms)
    }
}

impl Senders {
    /// Takes a SYN, an echo request or a datagram of a new flow. `threshold` is in packets per second.
    pub fn add(&mut self, sample: &NodeSample, reaction: Reaction, threshold: u64, now: i64) {
        let packet = &sample.packet;
        let port = packet.destination_port().unwrap_or_default();
        let key = Key {
            source: packet.source(),
            destination: packet.destination(),
            protocol: packet.protocol(),
            port,
        };
        if self.0.len() >= CAPACITY && !self.0.contains_key(&key) {
            return;
        }
        let sender = self.0.entry(key).or_insert(Sender {
            first_seen: now,
            last_seen: now,
            served: 0.0,
            ignored: 0.0,
            stream: None,
        });
        sender.last_seen = sender.last_seen.max(now);
        match (packet.protocol(), reaction) {
            (ICMP | ICMPV6, _) | (_, Reaction::Accepted) | (UDP, Reaction::Answered) => {
                sender.served += f64::from(sample.rate)
            }
            (UDP, Reaction::Unanswered) => {
                sender.ignored += f64::from(sample.rate);
                let stream = sender.stream.get_or_insert_with(|| Stream::new(now));
                stream.add(sample.rate.into(), threshold as f64, now);
            }
            _ => {}
        }
    }

    /// Returns the known one-way senders whose packets the rule could drop. Too many of them are no exception but the flood.
    pub fn one_way(&self, rule: &Rule) -> BTreeSet<IpAddr> {
        let sources = self.known(rule, |sender| sender.is_one_way() && !sender.has_surged());
        if sources.len() <= MAX_SPARED { sources } else { BTreeSet::new() }
    }

    /// Returns the senders of the rule's traffic that have lost their exemption.
    pub fn surging(&self, rule: &Rule) -> BTreeSet<IpAddr> {
        self.known(rule, Sender::has_surged)
    }

    /// Returns the known proxies and resolvers that the rule could hold back.
    pub fn busy(&self, rule: &Rule) -> BTreeSet<IpAddr> {
        self.known(rule, Sender::is_busy)
    }

    /// Returns the other known senders that the rule could hold back, such as monitors.
    pub fn occasional(&self, rule: &Rule) -> BTreeSet<IpAddr> {
        self.known(rule, |sender| !sender.is_busy())
    }

    /// Whether the node had served the source at the rule's port at least a second before this time.
    pub fn is_client(&self, source: IpAddr, rule: &Rule, time: i64) -> bool {
        let port = rule.traffic.port().unwrap_or_default();
        let key = Key { source, destination: rule.target.addr(), protocol: rule.protocol(), port };
        self.0.get(&key).is_some_and(|sender| sender.served > 0.0 && sender.first_seen + SECOND < time)
    }

    /// Returns the known senders that use a service of the rule and satisfy `is_chosen`.
    fn known(&self, rule: &Rule, is_chosen: impl Fn(&Sender) -> bool) -> BTreeSet<IpAddr> {
        let mut sources = BTreeSet::new();
        for (key, sender) in &self.0 {
            let is_affected = rule.target.contains(&key.destination)
                && key.protocol == rule.protocol()
                && rule.traffic.port().is_none_or(|port| port == key.port);
            if is_affected && sender.is_known() && is_chosen(sender) {
                sources.insert(key.source);
            }
        }
        sources
    }

    pub fn expire(&mut self, now: i64) {
        let is_crowded = self.0.len() > CAPACITY / 2;
        self.0.retain(|key, sender| {
            let is_busy_or_one_way = sender.is_known() && (sender.is_busy() || sender.is_one_way());
            let may_be_spared = is_busy_or_one_way || matches!(key.protocol, ICMP | ICMPV6);
            let max_silence_ms = match (may_be_spared, is_crowded) {
                (true, false) => LONG_SILENCE_MS,
                (true, true) | (false, false) => MEDIUM_SILENCE_MS,
                (false, true) => SHORT_SILENCE_MS,
            };
            now - sender.last_seen < max_silence_ms
        });
    }
}
