//! A kind of traffic at one target, which a node can drop, challenge or limit.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_abi::armed_flags::LISTED_SOURCES;
use sluice_abi::{armed_action, packet_class};
use sluice_plan::protocol::{ICMP, ICMPV6, TCP};
use sluice_plan::{Approval, Load, Rejection, Standby};
use sluice_policy::Defence;
use sluice_policy::pattern::Connection;

use super::limit::source_of;
use super::traffic::{Traffic, class_of};
use crate::mine::{
    ACK, Condition, Conditions, ECHO_REQUEST, ECHO_REQUEST_V6, Field, Fragment, PSH, Packet, Pattern, RST,
    ReactionCounts, SYN,
};

/// During a flood, echo requests pass at the threshold divided by this number.
const ECHO_LIMIT_DIVISOR: u64 = 50;

/// Returns the echo requests per second that pass during a flood, for a threshold in packets per second.
pub fn echo_limit(threshold: u64) -> u64 {
    (threshold / ECHO_LIMIT_DIVISOR).max(1)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    pub target: IpNet,
    pub traffic: Traffic,
}

impl Rule {
    /// Returns the rule that limits this load at the packet's service.
    pub(super) fn for_service(packet: &Packet, load: Load) -> Option<Rule> {
        let protocol = packet.protocol();
        let port = packet.destination_port()?;
        let traffic = match load {
            Load::NewFlows => Traffic::NewFlows { protocol, port },
            Load::Requests => Traffic::Requests { protocol, port },
        };
        Some(Rule { target: packet.destination().into(), traffic })
    }

    /// Returns the rule for the new flows at the same port.
    pub(super) fn new_flows(&self) -> Rule {
        let port = self.traffic.port().unwrap_or_default();
        Rule { traffic: Traffic::NewFlows { protocol: self.protocol(), port }, ..*self }
    }

    /// Returns the traffic that it counts, if it enforces a capacity.
    pub fn load(&self) -> Option<Load> {
        let description = self.traffic.description();
        if description.action != armed_action::CAPACITY {
            return None;
        }
        Some(if description.class == packet_class::REQUEST { Load::Requests } else { Load::NewFlows })
    }

    pub fn is_capacity(&self) -> bool {
        self.load().is_some()
    }

    pub fn protocol(&self) -> u8 {
        match self.traffic.description().protocol {
            ICMP if self.target.addr().is_ipv6() => ICMPV6,
            protocol => protocol,
        }
    }

    /// Whether the mode or a user's approval lets the node arm this defence.
    pub(super) fn is_approved(&self, settings: &Standby) -> bool {
        let description = self.traffic.description();
        let covers = |approval: &Approval| {
            approval.target.contains(&self.target)
                && approval.vector == description.vector
                && approval.destination_port.is_none_or(|port| description.port == Some(port))
        };
        settings.is_automatic() || settings.guard.approvals.iter().any(covers)
    }

    /// Whether the rule could drop traffic that a user has let through.
    pub(super) fn is_rejected(&self, rejection: &Rejection) -> bool {
        let ports = rejection.destination_port.zip(self.traffic.port());
        self.overlaps(&rejection.target)
            && rejection.protocol.is_none_or(|protocol| protocol == self.protocol())
            && ports.is_none_or(|(rejected, rule_port)| rejected == rule_port)
    }

    /// Whether the rule tests the packet, if its flow is unknown. A rule for closed ports also leaves out the open ones. A capacity
    /// tests none.
    pub(super) fn matches(&self, packet: &Packet) -> bool {
        let description = self.traffic.description();
        if description.action == armed_action::CAPACITY || !self.target.contains(&packet.destination()) {
            return false;
        }
        let source_port = packet.source_port();
        let port = packet.destination_port();
        packet.protocol() == self.protocol()
            && class_of(packet) == Some(description.class)
            && description.port.is_none_or(|rule_port| port == Some(rule_port))
            && description
                .source_port
                .is_none_or(|rule_port| source_port == Some(rule_port) && port != source_port)
    }

    /// Returns the addresses that the rule's list covers with an entry for this source.
    pub fn listed_prefix(&self, source: IpAddr) -> IpNet {
        if self.limits_connections() { source_of(source) } else { source.into() }
    }

    pub(super) fn limits_connections(&self) -> bool {
        matches!(self.traffic, Traffic::Connections { .. })
    }

    pub(super) fn overlaps(&self, net: &IpNet) -> bool {
        self.target.contains(net) || net.contains(&self.target)
    }

    /// Describes the rule in the terms of a mitigation.
    pub fn pattern(&self, banned: Vec<IpAddr>, attack: &[Packet], reactions: ReactionCounts) -> Pattern {
        let description = self.traffic.description();
        let family = if self.target.addr().is_ipv4() { 4u8 } else { 6 };
        let conditions = [
            Some(Condition::equal(Field::Family, family)),
            Some(Condition::equal(Field::Protocol, self.protocol())),
            self.condition_of_class(),
            description.source_port.map(|port| Condition::equal(Field::SourcePort, port)),
            description.port.map(|port| Condition::equal(Field::DestinationPort, port)),
        ];
        let conditions: Conditions = conditions.into_iter().flatten().collect();
        // A record shows every rule for listed sources as a ban.
        let defence =
            if description.has(LISTED_SOURCES) { Defence::HeavySources } else { description.switch.into() };
        Pattern::of_standby(
            description.vector,
            conditions,
            defence,
            self.connection(),
            banned,
            attack,
            reactions,
        )
    }

    fn condition_of_class(&self) -> Option<Condition> {
        let flags = |mask, value: u8| Condition::equal(Field::TcpFlags(mask), value);
        let echo_type = if self.target.addr().is_ipv4() { ECHO_REQUEST } else { ECHO_REQUEST_V6 };
        match self.traffic.description().class {
            packet_class::SYN => Some(flags(SYN | ACK | RST, SYN)),
            packet_class::SYN_ACK => Some(flags(SYN | ACK, SYN | ACK)),
            packet_class::SEGMENT => Some(flags(SYN, 0)),
            packet_class::REQUEST if self.protocol() == TCP => Some(flags(SYN | RST | PSH, PSH)),
            packet_class::LATER_FRAGMENT => Some(Condition::equal(Field::Fragment, Fragment::Later as u8)),
            // The type is in the high byte, and the code is 0.
            packet_class::ECHO_REQUEST => Some(Condition::equal(Field::Icmp, echo_type << 8)),
            _ => None,
        }
    }

    /// Returns the flows to which the rule applies, unless that is all of them.
    fn connection(&self) -> Option<Connection> {
        let description = self.traffic.description();
        match description.action {
            armed_action::DROP_UNKNOWN => Some(Connection::Unknown),
            armed_action::DROP_UNREQUESTED => Some(Connection::Unrequested),
            // Every SYN opens a new flow, but only some datagrams do.
            armed_action::CAPACITY if description.class == packet_class::OTHER => {
                Some(Connection::Unrequested)
            }
            _ => None,
        }
    }
}
