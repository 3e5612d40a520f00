//! Finds the real senders that a defence holds back, so that its rule can spare them.
//!
//! A proxy or resolver can exceed the data plane's rate for one source. A one-way stream never becomes a wanted flow.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

use crate::mine::{Packet, Pattern};
use crate::tuning::TUNING;

const SLOTS: usize = 4_096;
/// A sender is judged after this time.
const MIN_SECONDS: f64 = 1.0;
/// A busy client's accepted packets are this share of all from its address.
const OWN_SHARE: f64 = 0.1;
/// A stream has this many packets per second. All streams together are at most this share of a flood, or they are part of it.
const STREAM: f64 = 10.0;
const STREAMS_SHARE: f64 = 0.1;

/// The source of accepted packets, or a source with the port to which it streams.
type Key = (IpAddr, Option<u16>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Regulars {
    /// Each slot keeps its most frequent key, by the Boyer-Moore vote.
    slots: Vec<Option<Tally>>,
    seconds: f64,
}

#[derive(Clone, Copy, Debug)]
struct Tally {
    key: Key,
    votes: usize,
    since: f64,
    packets: f64,
    /// The packets from a client's address that were not accepted.
    others: f64,
}

impl Regulars {
    /// Takes a sample that stands for this many packets.
    pub fn add(&mut self, packet: &Packet, packets: f64, is_accepted: bool, pattern: &Pattern) {
        let client = (packet.source(), None);
        if is_accepted {
            return self.vote(client, packets);
        }
        if let Some(tally) = self.slot(client).as_mut().filter(|tally| tally.key == client) {
            tally.others += packets;
        }
        if let Some(port) = packet.destination_port().filter(|_| pattern.covers_many_ports()) {
            self.vote((packet.source(), Some(port)), packets);
        }
    }

    pub fn tick(&mut self, seconds: f64) {
        self.seconds += seconds;
    }

    /// `flood` is the rate of all packets that match the rule.
    pub fn found(&self, flood: f64) -> Vec<IpAddr> {
        let rate = |tally: &Tally| tally.packets / (self.seconds - tally.since);
        let judged =
            self.slots.iter().flatten().filter(|tally| {
                tally.votes >= TUNING.min_samples && self.seconds - tally.since >= MIN_SECONDS
            });
        let (mut streams, mut clients): (Vec<&Tally>, Vec<&Tally>) =
            judged.partition(|tally| tally.key.1.is_some());
        clients.retain(|tally| {
            rate(tally) >= TUNING.busy_source_per_second && tally.packets >= OWN_SHARE * tally.others
        });
        streams.retain(|tally| rate(tally) >= STREAM);
        if streams.iter().copied().map(rate).sum::<f64>() <= STREAMS_SHARE * flood {
            clients.extend(streams);
        }
        clients.into_iter().map(|tally| tally.key.0).collect()
    }

    fn vote(&mut self, key: Key, packets: f64) {
        let now = self.seconds;
        let slot = self.slot(key);
        let tally = slot.get_or_insert(Tally { key, votes: 0, since: now, packets: 0.0, others: 0.0 });
        // A sender that has been slow so far begins anew, so that its past does not hide a burst.
        let least = if key.1.is_some() { STREAM } else { TUNING.busy_source_per_second };
        let is_stale = now - tally.since > MIN_SECONDS && tally.packets < least / 2.0 * (now - tally.since);
        if is_stale || (tally.key != key && tally.votes == 1) {
            *slot = None;
        } else if tally.key == key {
            (tally.votes, tally.packets) = (tally.votes + 1, tally.packets + packets);
        } else {
            tally.votes -= 1;
        }
    }

    fn slot(&mut self, key: Key) -> &mut Option<Tally> {
        self.slots.resize(SLOTS, None);
        &mut self.slots[BuildHasherDefault::<DefaultHasher>::default().hash_one(key) as usize % SLOTS]
    }
}
