//! Keeps track of the UDP ports that have a receiver, or had one a moment ago.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Guard;
use crate::mine::Packet;
use crate::standby::armed::{Armed, Ending, SECOND};
use crate::standby::node::Node;
use crate::standby::rule::{Rule, Traffic};
use crate::standby::signs::Sign;

/// A datagram for each of a few ports that have answered nobody.
#[derive(Default)]
pub(super) struct SilentPorts {
    packets: BTreeMap<(IpAddr, u16), Packet>,
    not_before: i64,
}

impl Guard {
    pub(super) fn has_receiver(&self, address: IpAddr, port: u16) -> bool {
        [Sign::Serves, Sign::Receives, Sign::Listened].iter().any(|sign| self.signs.has(sign(address, port)))
    }

    /// Takes a datagram that the node has ignored.
    pub(super) fn note_silence(&mut self, packet: &Packet, port: u16) {
        if self.silent_ports.packets.len() < 16 && !self.signs.has(Sign::Serves(packet.destination(), port)) {
            self.silent_ports.packets.insert((packet.destination(), port), packet.clone());
        }
    }

    /// Finds the one-way services among those ports, so that their senders are no flood during a restart.
    pub(super) fn find_listeners(&mut self, node: &impl Node, now: i64) {
        if self.silent_ports.packets.is_empty() || now < self.silent_ports.not_before {
            return;
        }
        self.silent_ports.not_before = now + 3 * SECOND;
        let sockets = node.udp_ports().unwrap_or_default();
        for ((address, port), packet) in std::mem::take(&mut self.silent_ports.packets) {
            if (node.is_local(address) && sockets.contains(&port))
                || node.is_translated(&packet) == Some(true)
            {
                self.signs.confirm(Sign::Listened(address, port), now);
            }
        }
    }

    /// Updates the open ports while a rule needs them, and lifts the rule for a port that has got a receiver.
    pub(super) fn find_open_ports(&mut self, node: &impl Node, now: i64) {
        let is_for_closed = |armed: &Armed| matches!(armed.rule.traffic, Traffic::ClosedPorts { .. });
        if !self.armed.iter().any(is_for_closed) {
            return self.open_ports.clear();
        }
        let sockets = node.udp_ports().unwrap_or_else(|| self.open_ports.clone());
        let has_receiver = |Rule { target, traffic }: Rule| {
            let is_bound = |port| sockets.contains(&port) && node.is_local(target.addr());
            traffic.port().is_some_and(|port| is_bound(port) || self.has_receiver(target.addr(), port))
        };
        let endings = self
            .armed
            .iter()
            .map(|armed| (is_for_closed(armed) && has_receiver(armed.rule)).then_some(Ending::Lifted));
        self.end(endings.collect(), now);
        self.open_ports = sockets.into_iter().chain(self.signs.open_ports()).collect();
    }
}
