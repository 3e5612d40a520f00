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
/// A sender is forgotten after a silence between these two. It is shorter in a crowded table, and for a sender that no rule would
/// spare.
const PAUSE: i64 = 3_000;
const PAUSE_OF_KNOWN: i64 = 600_000;

/// A source, with the destination, protocol and port to which it sends.
type Key = (IpAddr, IpAddr, u8, u16);

#[derive(Default)]
pub(super) struct Senders(HashMap<Key, Sender>);

struct Sender {
    first: i64,
    last: i64,
    /// Estimates of its new flows that the node has served, and of its other packets.
    served: f64,
    ignored: f64,
}

impl Sender {
    fn is_known(&self) -> bool {
        self.last - self.first >= TUNING.known_after_ms
    }

    fn is_busy(&self) -> bool {
        self.served * 1e3 >= TUNING.busy_source_per_second * (self.last - self.first) as f64
    }

    /// A few answers do not count, because another client may share its address.
    fn is_one_way(&self) -> bool {
        self.served < TUNING.overload_answer_share * self.ignored
    }
}

impl Senders {
    /// Takes a SYN, an echo request or a datagram of a new flow.
    pub fn add(&mut self, sample: &NodeSample, reaction: Reaction, now: i64) {
        let packet = &sample.packet;
        let port = packet.destination_port().unwrap_or_default();
        let key = (packet.source(), packet.destination(), packet.protocol(), port);
        if self.0.len() < CAPACITY || self.0.contains_key(&key) {
            let sender =
                self.0.entry(key).or_insert(Sender { first: now, last: now, served: 0.0, ignored: 0.0 });
            sender.last = sender.last.max(now);
            match (packet.protocol(), reaction) {
                (ICMP | ICMPV6, _) | (_, Reaction::Accepted) | (UDP, Reaction::Answered) => {
                    sender.served += f64::from(sample.rate)
                }
                (UDP, Reaction::Unanswered) => sender.ignored += f64::from(sample.rate),
                _ => {}
            }
        }
    }

    /// Returns the known one-way senders whose packets the rule could drop. Too many of them are no exception but the flood.
    pub fn one_way(&self, rule: &Rule) -> BTreeSet<IpAddr> {
        let found = self.known(rule, Sender::is_one_way);
        if found.len() <= MAX_SPARED { found } else { BTreeSet::new() }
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
        let key = (source, rule.target.addr(), rule.protocol(), rule.traffic.port().unwrap_or_default());
        self.0.get(&key).is_some_and(|sender| sender.served > 0.0 && sender.first + SECOND < time)
    }

    fn known(&self, rule: &Rule, is_wanted: impl Fn(&Sender) -> bool) -> BTreeSet<IpAddr> {
        let is_affected = |&(_, destination, protocol, port): &Key| {
            rule.target.contains(&destination)
                && protocol == rule.protocol()
                && rule.traffic.port().is_none_or(|own| own == port)
        };
        let found =
            self.0.iter().filter(|(key, sender)| is_affected(key) && sender.is_known() && is_wanted(sender));
        found.map(|(key, _)| key.0).collect()
    }

    pub fn expire(&mut self, now: i64) {
        let is_crowded = self.0.len() > CAPACITY / 2;
        self.0.retain(|(_, _, protocol, _), sender| {
            let is_special = sender.is_known() && (sender.is_busy() || sender.is_one_way());
            let matters = is_special || matches!(*protocol, ICMP | ICMPV6);
            let pause = match (matters, is_crowded) {
                (true, false) => PAUSE_OF_KNOWN,
                (true, true) | (false, false) => 10 * PAUSE,
                (false, true) => PAUSE,
            };
            now - sender.last < pause
        });
    }
}
