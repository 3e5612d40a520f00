//! Models the flow table, the record of clients, and the deadlines of the node's strays.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use sluice_abi::flow_state::{ACKNOWLEDGED, CLOSING, CONNECTED, REJECTED, SENT};
use sluice_abi::strays::{self, Deadlines};
use sluice_abi::{FLOW_TIME_SHIFT, FlowEntry, FlowKey};

use crate::network::{Flag, Segment, Time, VIP};

pub struct Flows {
    capacity: usize,
    entries: BTreeMap<u64, FlowEntry>,
    /// The deadline of each client with affinity.
    clients: BTreeMap<Ipv4Addr, u32>,
    deadlines: Deadlines,
    /// The key of the entry that has kept the current segment, or 0 after an incomplete search.
    pub(super) claim: Option<u64>,
}

impl Flows {
    pub fn new(capacity: usize) -> Flows {
        Flows {
            capacity,
            entries: BTreeMap::new(),
            clients: BTreeMap::new(),
            deadlines: [0; strays::GROUPS],
            claim: None,
        }
    }

    /// Records the node's answer to this packet, as the program at egress does.
    pub fn record_answer(&mut self, segment: &Segment, now: Time) {
        let state = match segment.flag {
            Flag::Syn => ACKNOWLEDGED,
            Flag::Ack => CONNECTED,
            Flag::Fin => CLOSING,
            Flag::Datagram => SENT,
        };
        self.record(segment, state, now);
    }

    pub(crate) fn record_reset(&mut self, segment: &Segment, now: Time) {
        self.record(segment, REJECTED, now);
    }

    fn record(&mut self, segment: &Segment, state: u64, now: Time) {
        let packet = FlowEntry::new(FlowKey::from_hash(0), 0, seconds(now), state);
        self.entries.entry(key(segment)).and_modify(|entry| *entry = entry.after(packet)).or_insert(packet);
        if self.entries.len() > self.capacity
            && let Some((&lowest, _)) = self.entries.iter().min_by_key(|(_, entry)| entry.retention(packet))
        {
            self.entries.remove(&lowest);
        }
    }

    /// Whether the packet belongs to a flow that this node has answered.
    pub(super) fn claims(&mut self, segment: &Segment, now: Time) -> bool {
        let key = key(segment);
        let is_claimed = self.entries.get(&key).is_some_and(|entry| entry.is_claimed(false, seconds(now)));
        if is_claimed {
            self.claim = Some(key);
        }
        is_claimed
    }

    /// Removes the entry that has kept the current segment. Returns true if the program at egress drops a reset for that segment.
    pub(crate) fn refute_claim(&mut self) -> bool {
        let Some(key) = self.claim.take() else { return false };
        self.entries.remove(&key);
        true
    }

    pub(super) fn knows_client(&self, segment: &Segment, now: Time) -> bool {
        self.clients.get(&segment.client).is_some_and(|deadline| *deadline > seconds(now) as u32)
    }

    pub(super) fn note_client(&mut self, segment: &Segment, now: Time) {
        self.clients.insert(segment.client, seconds(now) as u32 + strays::TCP_LIFETIME);
    }

    pub(super) fn note_stray(&mut self, segment: &Segment, now: Time) {
        let group = sluice_balance::strays::bit(VIP, segment.flow().protocol).ilog2();
        self.deadlines[group as usize] =
            strays::deadline(seconds(now) as u32, segment.flag == Flag::Datagram);
    }

    /// Returns the bits that the node's pongs carry.
    pub fn strays(&self, now: Time) -> u64 {
        if self.deadlines == [0; strays::GROUPS] {
            return 0;
        }
        strays::groups(&self.deadlines, seconds(now) as u32)
    }

    /// Lets this time pass without any packet.
    pub(crate) fn skip(&mut self, time: Time) {
        for deadline in &mut self.deadlines {
            *deadline = deadline.saturating_sub(seconds(time) as u32 + 1);
        }
    }
}

fn key(segment: &Segment) -> u64 {
    segment.flow().fingerprint(0)
}

fn seconds(time: Time) -> u64 {
    (time * 1_000_000) >> FLOW_TIME_SHIFT
}
