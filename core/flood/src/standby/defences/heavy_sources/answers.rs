//! Finds the sources that a UDP server keeps answering, although it ignores some of their flows.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::mine::Packet;
use crate::standby::node::NodeSample;
use crate::tuning::TUNING;

const CAPACITY: usize = 8_192;
/// Each second, the counts keep this share of their value.
const KEPT_PER_SECOND: f64 = 0.8;
/// A source is forgotten once its answers have decayed below this count.
const MIN_ANSWERS: f64 = 0.25;

/// A source, with the destination and the port to which it sends.
#[derive(PartialEq, Eq, Hash)]
struct Key {
    source: IpAddr,
    destination: IpAddr,
    port: Option<u16>,
}

/// The answered and the ignored datagrams of each source that has had an answer.
#[derive(Default)]
pub(super) struct Answers(HashMap<Key, Counts>);

#[derive(Default)]
struct Counts {
    answered: f64,
    ignored: f64,
    last_answered_port: Option<u16>,
}

impl Answers {
    /// Takes a datagram of a flow on which the server has just sent.
    pub fn add_answered(&mut self, sample: &NodeSample) {
        let key = key_of(&sample.packet);
        if self.0.len() >= CAPACITY && !self.0.contains_key(&key) {
            return;
        }
        let counts = self.0.entry(key).or_default();
        // After one answer, a flow looks answered for up to two seconds. Its further datagrams say nothing new.
        let port = sample.packet.source_port();
        if counts.last_answered_port != port {
            counts.last_answered_port = port;
            counts.answered += f64::from(sample.rate);
        }
    }

    pub fn add_ignored(&mut self, sample: &NodeSample) {
        if let Some(counts) = self.0.get_mut(&key_of(&sample.packet)) {
            counts.ignored += f64::from(sample.rate);
        }
    }

    /// Whether the server answers as much of this source's traffic as an overloaded server would.
    pub fn keeps_answering(&self, packet: &Packet) -> bool {
        self.0.get(&key_of(packet)).is_some_and(|counts| {
            counts.answered >= TUNING.overload_answer_share * (counts.answered + counts.ignored)
        })
    }

    /// Call it every second.
    pub fn decay(&mut self) {
        // The answers to forged sources must leave room for the sources that come back.
        let is_crowded = self.0.len() > CAPACITY / 2;
        self.0.retain(|_, counts| {
            counts.answered *= KEPT_PER_SECOND;
            counts.ignored *= KEPT_PER_SECOND;
            let was_never_ignored = counts.ignored == 0.0;
            counts.answered >= MIN_ANSWERS && !(is_crowded && was_never_ignored)
        });
    }
}

fn key_of(packet: &Packet) -> Key {
    Key { source: packet.source(), destination: packet.destination(), port: packet.destination_port() }
}
