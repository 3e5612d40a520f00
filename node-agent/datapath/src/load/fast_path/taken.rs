//! Lists the packets that a stage before the rules may take, which the fast path therefore defers.

use sluice_abi::shape::protocol::{ICMPV6, IGMP, IPIP, IPV6, OSPF, TCP, UDP, VRRP};
use sluice_abi::shape::{Shape, Transport};
use sluice_abi::{
    Config, FIRST_PROBE_PORT, FastPathRole, Feature, GUE_PORT, PROTOCOL_PORTS, TOO_BIG_V4, TOO_BIG_V6,
};

use super::rule::{Action, Rule, Test};

/// The packets that the failsafe or the load balancer may handle before the rules.
#[derive(Default)]
pub struct Taken {
    /// Protocols and destination ports.
    ports: Vec<(u8, u16)>,
    /// Protocols without ports. Their later fragments are not taken.
    protocols: Vec<u8>,
    /// Types and codes.
    icmp: Vec<u16>,
    icmpv6: Vec<u16>,
}

impl Taken {
    /// Returns `None` if the program must not have a fast path.
    pub fn of(config: &Config) -> Option<Taken> {
        let mut taken = Taken::default();
        if config.has(Feature::Failsafe) {
            taken.ports.extend(config.failsafe_ports.iter().map(|open| (open.protocol, open.port)));
            taken.ports.extend(PROTOCOL_PORTS.map(|port| (UDP, port)));
            taken.protocols.extend([IGMP, ICMPV6, OSPF, VRRP]);
            taken.icmp.push(TOO_BIG_V4);
            taken.icmpv6.push(TOO_BIG_V6);
            // Multicast listener discovery and neighbour discovery, with any code.
            taken.icmpv6.extend((130..=137).chain([143]).flat_map(|kind: u16| kind << 8..(kind + 1) << 8));
        }
        if config.has(Feature::Balancer) {
            taken.ports.push((UDP, GUE_PORT));
            taken.ports.extend((FIRST_PROBE_PORT..=u16::MAX).flat_map(|port| [(TCP, port), (UDP, port)]));
            taken.protocols.extend([IPIP, IPV6]);
        }
        let is_disabled = config.enabled().any(|feature| feature.fast_path() == FastPathRole::Disables);
        if is_disabled || config.has_unknown_features() {
            return None;
        }
        Some(taken)
    }

    /// Returns the rule that defers these packets, and those whose protocol does not belong to the shape.
    pub fn rule(&self, shape: Shape) -> Option<Rule> {
        let test = match shape.transport {
            Transport::Udp | Transport::Tcp => {
                let ports = self.ports.iter().filter(|(protocol, _)| shape.allows(*protocol));
                Test::any_of(shape.destination_port(), ports.map(|(_, port)| *port))
            }
            Transport::Icmp => {
                let messages = if shape.is_v6 { &self.icmpv6 } else { &self.icmp };
                Test::any_of(shape.icmp_type_and_code(), messages.iter().copied())
            }
            Transport::Other => {
                let defers = |number: &u8| {
                    !shape.allows(*number) || (!shape.is_later() && self.protocols.contains(number))
                };
                Test::any_of(shape.protocol(), (0..=u8::MAX).filter(defers).map(u16::from))
            }
        };
        Some(Rule { tests: vec![test?], ..Rule::always(0, Action::Defer) })
    }
}
