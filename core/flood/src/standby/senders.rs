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
}

impl Sender {
    fn is_known(&self) -> bool {
        self.last_seen - self.first_seen >= TUNING.known_after_ms
    }

    fn is_busy(&self) -> bool {
        self.served * 1e3 >= TUNING.busy_source_per_second * (self.last_seen - self.first_seen) as f64
    }

    /// Whether the node ignores nearly all of its packets. A few answers do not count, because another client may share its address.
    fn is_one_way(&self) -> bool {
        self.served < TUNING.overload_answer_share * self.ignored
    }
}

impl Senders {
    /// Takes a SYN, an echo request or a datagram of a new flow.
    pub fn add(&mut self, sample: &NodeSample, reaction: Reaction, now: i64) {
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
        });
        sender.last_seen = sender.last_seen.max(now);
        match (packet.protocol(), reaction) {
            (ICMP | ICMPV6, _) | (_, Reaction::Accepted) | (UDP, Reaction::Answered) => {
                sender.served += f64::from(sample.rate)
            }
            (UDP, Reaction::Unanswered) => sender.ignored += f64::from(sample.rate),
            _ => {}
        }
    }

    /// Returns the known one-way senders whose packets the rule could drop. Too many of them are no exception but the flood.
    pub fn one_way(&self, rule: &Rule) -> BTreeSet<IpAddr> {
        let sources = self.known(rule, Sender::is_one_way);
        if sources.len() <= MAX_SPARED { sources } else { BTreeSet::new() }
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
