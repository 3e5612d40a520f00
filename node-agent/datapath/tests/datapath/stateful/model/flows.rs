//! A model of the flow table, written from `docs/design/flow-table.md`. Times are in the table's seconds.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::stateful::sequence::{Kind, Packet};

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Rejected,
    Acknowledged,
    Sent,
    Conversing,
    Connected,
    Closing,
}

#[derive(Clone, Copy)]
struct Entry {
    state: State,
    second: u64,
}

#[derive(Default)]
pub struct Flows {
    /// By remote address, remote port and local port. The port implies the protocol.
    flows: HashMap<(IpAddr, u16, u16), Entry>,
    /// Each address that has got a datagram, with the last port.
    peers: HashMap<IpAddr, (Entry, u16)>,
}

impl Flows {
    pub fn record(&mut self, packet: Packet, second: u64) {
        let key = (packet.remote, packet.remote_port, packet.port);
        self.flows.insert(key, after(self.flows.get(&key).copied(), packet.kind, second));
        if packet.kind == Kind::Datagram {
            let peer = after(self.peers.get(&packet.remote).map(|(entry, _)| *entry), packet.kind, second);
            self.peers.insert(packet.remote, (peer, packet.remote_port));
        }
    }

    /// A wanted datagram renews its flow.
    pub fn wants(&mut self, packet: Packet, second: u64) -> bool {
        let entry = self.flows.get_mut(&(packet.remote, packet.remote_port, packet.port));
        let has_syn_flag = matches!(packet.kind, Kind::Syn(_) | Kind::SynAck);
        let is_wanted = |entry: &&mut Entry| {
            entry.remaining(second) > 0
                && entry.state != State::Rejected
                && !(has_syn_flag && entry.state == State::Acknowledged)
        };
        let Some(entry) = entry.filter(is_wanted) else {
            return self.is_of_peer(packet, second) && self.peers[&packet.remote].1 == packet.port;
        };
        if packet.kind == Kind::Datagram && entry.remaining(second) < 27 {
            entry.second = second;
        }
        true
    }

    /// The node remembers a served address for 70 minutes.
    pub fn is_of_regular(&self, packet: Packet, second: u64) -> bool {
        packet.kind == Kind::Datagram
            && self.peers.get(&packet.remote).is_some_and(|(entry, _)| second - entry.second < 3_911)
    }

    pub fn is_of_peer(&self, packet: Packet, second: u64) -> bool {
        packet.kind == Kind::Datagram
            && self.peers.get(&packet.remote).is_some_and(|(entry, _)| entry.remaining(second) > 0)
    }
}

impl Entry {
    fn remaining(self, second: u64) -> u64 {
        let lifetime: u64 = match self.state {
            State::Rejected => 6,
            State::Acknowledged | State::Sent => 30,
            State::Closing => 126,
            State::Conversing => 510,
            State::Connected => 8_190,
        };
        lifetime.saturating_sub(second - self.second)
    }
}

fn after(before: Option<Entry>, sent: Kind, second: u64) -> Entry {
    let before = before.filter(|entry| entry.remaining(second) > 0);
    let state = match (before, sent) {
        (Some(entry @ Entry { state: State::Closing, .. }), Kind::Reset(_)) => return entry,
        (Some(Entry { state: State::Connected, .. }), Kind::Reset(_)) => State::Closing,
        (Some(Entry { state: State::Closing, .. }), Kind::Segment) => State::Closing,
        (Some(entry), Kind::Datagram) if entry.state == State::Conversing || entry.second != second => {
            State::Conversing
        }
        (_, Kind::Datagram | Kind::Syn(_)) => State::Sent,
        (_, Kind::SynAck) => State::Acknowledged,
        (_, Kind::Segment) => State::Connected,
        (_, Kind::Reset(_)) => State::Rejected,
    };
    Entry { state, second }
}
