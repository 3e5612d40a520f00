//! Turns a pattern into FlowSpec rules for a router.
//!
//! A router knows neither payloads nor the node's flows, so its rule can match clients that the pattern spares. The checks here
//! protect the clients that are too rare to be sampled. The caller tests the rules against the others.

use ipnet::IpNet;
use sluice_plan::{FlowFragment, FlowRanges, FlowRule, flow_allows};

use super::Pattern;
use crate::mine::condition::{MAX_U16, gaps};
use crate::mine::field::{Field, Range, icmp_code_of, icmp_type_of};
use crate::mine::library::{self, ESSENTIAL_PORTS};
use crate::mine::packet::{Fragment, GRE, ICMP, ICMPV6, Packet, TCP, UDP};
use crate::mine::reaction::Reaction;

const FRAGMENTS: [FlowFragment; 3] = [FlowFragment::None, FlowFragment::First, FlowFragment::Later];
/// The length of the largest ordinary reply from each of [`ESSENTIAL_PORTS`], in IPv4.
const ESSENTIAL_LENGTHS: [u16; 2] = [540, 200];

impl Pattern {
    /// Returns one rule for each of the pattern's sources, or else a single one.
    ///
    /// # Errors
    /// Returns the reason why such a rule could drop ordinary traffic.
    pub fn flow_rules(&self, target: IpNet) -> Result<Vec<FlowRule>, &'static str> {
        if !self.spared.is_empty() {
            return Err("FlowSpec cannot exempt the known senders that the nodes spare");
        }
        let mut rule = self.widened(target);
        if !self.sources.is_empty() {
            let rule_for =
                |source: &std::net::IpAddr| FlowRule { source: Some((*source).into()), ..rule.clone() };
            return Ok(self.sources.iter().map(rule_for).collect());
        }
        if !self.is_stateless_and_exact() {
            self.spare_clients(&mut rule)?;
        }
        Ok(vec![rule])
    }

    /// Whether the headers alone show that the packets are no requests of clients. Other patterns also describe clients that retry
    /// during an outage. A node notices that mistake when the service returns, unless a router has dropped the packets.
    pub fn is_unmistakable(&self) -> bool {
        let ports = self.conditions.exact(Field::SourcePort);
        let is_reflected =
            ports.is_some_and(|ports| ports.values().all(|port| library::find(port).is_some()));
        let is_later_fragment = self.conditions.value(Field::Fragment) == Some(Fragment::Later as u32);
        self.is_stateless_and_exact()
            || match self.conditions.protocol() {
                Some(UDP) => is_reflected || is_later_fragment,
                Some(ICMP | ICMPV6 | GRE) => true,
                _ => false,
            }
    }

    /// Whether a router can apply the whole pattern: it needs no flow and no defence, and FlowSpec has all of its conditions.
    fn is_stateless_and_exact(&self) -> bool {
        !self.needs_flow && self.defence.is_none() && self.flowspec().omitted.is_empty()
    }

    /// Returns the pattern as a FlowSpec rule, without its sources and without the conditions that FlowSpec lacks.
    fn widened(&self, destination: IpNet) -> FlowRule {
        let ranges = |field| {
            self.conditions
                .get(field)
                .map_or_default(|condition| to_flow_ranges(condition.clone().merged().ranges))
        };
        let (mask, set) = self.conditions.tcp_flags().unwrap_or_default();
        // The high byte of each value is the ICMP type.
        let mut icmp_types: FlowRanges =
            ranges(Field::Icmp).iter().map(|(first, last)| (first >> 8, last >> 8)).collect();
        icmp_types.dedup();
        let fragments =
            self.conditions.get(Field::Fragment).into_iter().flat_map(|condition| condition.values());
        FlowRule {
            destination,
            protocols: ranges(Field::Protocol),
            destination_ports: ranges(Field::DestinationPort),
            source_ports: ranges(Field::SourcePort),
            icmp_types,
            icmp_codes: to_flow_ranges(
                self.conditions.value(Field::Icmp).map(icmp_code_of).map(|code| (code, code)),
            ),
            tcp_set: set,
            tcp_unset: mask & !set,
            lengths: ranges(Field::Length),
            fragments: fragments.filter_map(|kind| FRAGMENTS.get(kind as usize).copied()).collect(),
            ..FlowRule::default()
        }
    }

    /// Narrows the rule so that it spares DNS and NTP replies. Returns the reason if it could still drop clients.
    fn spare_clients(&self, rule: &mut FlowRule) -> Result<(), &'static str> {
        let reaction = self.evidence.reactions.unwrap_or_default().typical();
        let closes_port = self.conditions.exact(Field::DestinationPort).is_some()
            && self.conditions.exact(Field::SourcePort).is_none()
            && rule.lengths.is_empty()
            && reaction != Reaction::Rejected;
        let has_icmp =
            |icmp_type, code| flow_allows(&rule.icmp_types, icmp_type) && flow_allows(&rule.icmp_codes, code);
        if rule.fragments == [FlowFragment::Later] {
            return Ok(());
        }
        match self.conditions.protocol() {
            None | Some(TCP) => Err("a router cannot tell these packets from those of TCP clients"),
            // These messages are "fragmentation needed" and "packet too big".
            Some(ICMP) if has_icmp(3, 4) => Err("a rule would also break path MTU discovery"),
            Some(ICMPV6) if has_icmp(2, 0) => Err("a rule would also break path MTU discovery"),
            Some(UDP)
                if closes_port || reaction == Reaction::Answered || self.conditions.names().is_some() =>
            {
                Err("a router cannot tell these packets from those of the service's clients")
            }
            Some(UDP) => spare_essential_replies(rule),
            Some(_) => Ok(()),
        }
    }
}

/// Removes the source ports of DNS and NTP from a rule that would match their ordinary replies.
fn spare_essential_replies(rule: &mut FlowRule) -> Result<(), &'static str> {
    let shortest = rule.lengths.first().map_or(0, |(first, _)| *first);
    let replies = ESSENTIAL_PORTS.into_iter().zip(ESSENTIAL_LENGTHS);
    let endangered_ports: Vec<Range> =
        replies.filter(|(_, length)| shortest <= *length).map(|(port, _)| (port, port)).collect();
    if endangered_ports.is_empty() || rule.fragments == [FlowFragment::First] {
        return Ok(());
    }
    let mut ports: Vec<Range> =
        rule.source_ports.iter().map(|&(first, last)| (first.into(), last.into())).collect();
    if ports.is_empty() {
        ports.push((0, MAX_U16));
    }
    rule.source_ports =
        to_flow_ranges(ports.into_iter().flat_map(|range| gaps(range, endangered_ports.clone())));
    if rule.source_ports.is_empty() {
        Err("a rule would also drop ordinary DNS or NTP replies")
    } else {
        Ok(())
    }
}

fn to_flow_ranges(ranges: impl IntoIterator<Item = Range>) -> FlowRanges {
    ranges.into_iter().map(|(first, last)| (first as u16, last as u16)).collect()
}

impl Packet {
    /// Whether a router with one of [`Pattern::flow_rules`] would drop the packet.
    pub fn is_dropped_by(&self, rule: &FlowRule) -> bool {
        self.has_flow_of(rule) && flow_allows(&rule.lengths, self.length)
    }

    /// Whether the rule would drop a packet like this one, but of another length.
    pub fn has_flow_of(&self, rule: &FlowRule) -> bool {
        let allows = |ranges: &FlowRanges, value: Option<u32>| {
            value.map_or(ranges.is_empty(), |value| flow_allows(ranges, value as u16))
        };
        let tested_flags = rule.tcp_set | rule.tcp_unset;
        rule.destination.contains(&self.destination)
            && rule.source.is_none_or(|source| source.contains(&self.source))
            && allows(&rule.protocols, Field::Protocol.read(self))
            && allows(&rule.destination_ports, Field::DestinationPort.read(self))
            && allows(&rule.source_ports, Field::SourcePort.read(self))
            && allows(&rule.icmp_types, Field::Icmp.read(self).map(icmp_type_of))
            && allows(&rule.icmp_codes, Field::Icmp.read(self).map(icmp_code_of))
            && (tested_flags == 0 || Field::TcpFlags(tested_flags).read(self) == Some(rule.tcp_set.into()))
            && (rule.fragments.is_empty() || rule.fragments.contains(&FRAGMENTS[self.fragment as usize]))
    }
}
