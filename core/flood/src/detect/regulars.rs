//! Finds the real senders that a defence holds back, so that its rule can spare them.
//!
//! A proxy or resolver can exceed the data plane's rate for a single source. A one-way stream never becomes a wanted flow.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

use crate::mine::{Packet, Pattern};
use crate::tuning::TUNING;

const SLOTS: usize = 4_096;
/// A sender is judged after this time.
const MIN_SECONDS: f64 = 1.0;
/// A busy client's accepted packets are at least this share of the other packets from its address.
const MIN_ACCEPTED_SHARE: f64 = 0.1;
const MIN_STREAM_PACKETS_PER_SECOND: f64 = 10.0;
/// All streams together are at most this share of a flood, or they are part of it.
const MAX_STREAMS_SHARE: f64 = 0.1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Key {
    source: IpAddr,
    /// The port to which the source streams. `None` for a client, whose packets the node accepts.
    stream_port: Option<u16>,
}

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
    /// The value of [`Regulars::seconds`] at the first vote.
    since: f64,
    packets: f64,
    /// The packets from a client's address that were not accepted.
    others: f64,
}

impl Regulars {
    /// Takes a sample that stands for this many packets.
    pub fn add(&mut self, packet: &Packet, packets: f64, is_accepted: bool, pattern: &Pattern) {
        let client = Key { source: packet.source(), stream_port: None };
        if is_accepted {
            self.vote(client, packets);
            return;
        }
        if let Some(tally) = self.slot_mut(client)
            && tally.key == client
        {
            tally.others += packets;
        }
        if let Some(port) = packet.destination_port()
            && pattern.covers_many_ports()
        {
            self.vote(Key { source: packet.source(), stream_port: Some(port) }, packets);
        }
    }

    pub fn tick(&mut self, seconds: f64) {
        self.seconds += seconds;
    }

    /// Returns the busy clients, and then the senders of streams. `flood_rate` is the packets per second that match the rule.
    pub fn sources_to_spare(&self, flood_rate: f64) -> Vec<IpAddr> {
        let mut sources = Vec::new();
        let mut stream_sources = Vec::new();
        let mut rate_of_streams = 0.0;
        for tally in self.slots.iter().flatten() {
            let age_seconds = self.seconds - tally.since;
            if tally.votes < TUNING.min_samples || age_seconds < MIN_SECONDS {
                continue;
            }
            let rate = tally.packets / age_seconds;
            if rate < tally.key.min_rate() {
                continue;
            }
            if tally.key.stream_port.is_some() {
                stream_sources.push(tally.key.source);
                rate_of_streams += rate;
            } else if tally.packets >= MIN_ACCEPTED_SHARE * tally.others {
                sources.push(tally.key.source);
            }
        }

        if rate_of_streams <= MAX_STREAMS_SHARE * flood_rate {
            sources.extend(stream_sources);
        }
        sources
    }

    /// Counts a sample for its key if that holds the slot, and otherwise against the key that does.
    fn vote(&mut self, key: Key, packets: f64) {
        let now = self.seconds;
        let slot = self.slot_mut(key);
        let tally = slot.get_or_insert(Tally { key, votes: 0, since: now, packets: 0.0, others: 0.0 });
        // A sender that has been slow so far begins anew, so that its past does not hide a burst.
        let age_seconds = now - tally.since;
        let is_stale = age_seconds > MIN_SECONDS && tally.packets < key.min_rate() / 2.0 * age_seconds;
        let is_outvoted = tally.key != key && tally.votes == 1;
        if is_stale || is_outvoted {
            *slot = None;
        } else if tally.key == key {
            tally.votes += 1;
            tally.packets += packets;
        } else {
            tally.votes -= 1;
        }
    }

    fn slot_mut(&mut self, key: Key) -> &mut Option<Tally> {
        // The table is allocated on its first use.
        self.slots.resize(SLOTS, None);
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        &mut self.slots[hash as usize % SLOTS]
    }
}

impl Key {
    /// Returns the packets per second from which the sender is spared.
    fn min_rate(self) -> f64 {
        if self.stream_port.is_some() { MIN_STREAM_PACKETS_PER_SECOND } else { TUNING.busy_source_per_second }
    }
}
