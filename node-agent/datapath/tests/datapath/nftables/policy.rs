//! Generates a stateful policy for both directions, and writes it for Sluice and for nftables.

use ipnet::IpNet;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use sluice_policy::{Action, Filter, Hook, IcmpFamily, IcmpMatch, LaterFragments, Match, PortRange};

use super::network::{CLOSED_PORT, MARKER_PORT, OPEN_PORTS, PUBLISHED_OFFSET};
use crate::plans::{filter, rule};

const MAX_RULES: usize = 6;
const REMOTE_PREFIXES: [&str; 6] = [
    "198.51.100.2/32",
    "198.51.100.3/32",
    "198.51.100.0/24",
    "2001:db8::2/128",
    "2001:db8::3/128",
    "2001:db8::/64",
];

/// A direction without a chain is not filtered.
pub struct Policy(Vec<Chain>);

struct Chain {
    hook: Hook,
    allows_established: bool,
    rules: Vec<Rule>,
    passes_by_default: bool,
}

struct Rule {
    passes: bool,
    remote: Option<IpNet>,
    traffic: Traffic,
}

#[derive(Clone, Copy)]
enum Traffic {
    Any,
    Protocol(Protocol),
    To(Protocol, PortRange),
    From(Protocol, PortRange),
    EchoRequests,
}

#[derive(Clone, Copy)]
enum Protocol {
    Tcp = 6,
    Udp = 17,
}

impl Policy {
    pub fn random(random: &mut StdRng) -> Policy {
        let incoming = if random.random_bool(0.7) { Hook::Xdp } else { Hook::TcIngress };
        let mut chains = Vec::new();
        for hook in [incoming, Hook::TcEgress] {
            if random.random_bool(0.85) {
                chains.push(Chain::random(random, hook));
            }
        }
        Policy(chains)
    }

    pub fn filters(&self) -> Vec<Filter> {
        self.0.iter().map(Chain::filter).collect()
    }

    /// Returns commands that replace the previous policy.
    pub fn ruleset(&self) -> String {
        let chains: String = self.0.iter().map(Chain::nftables).collect();
        format!("add table inet firewall\ndelete table inet firewall\ntable inet firewall {{\n{chains}}}\n")
    }
}

impl Chain {
    fn random(random: &mut StdRng, hook: Hook) -> Chain {
        let count = random.random_range(0..=MAX_RULES);
        Chain {
            hook,
            allows_established: random.random_bool(0.8),
            rules: (0..count).map(|_| Rule::random(random)).collect(),
            passes_by_default: random.random_bool(0.25),
        }
    }

    fn is_outgoing(&self) -> bool {
        self.hook == Hook::TcEgress
    }

    fn marker(&self) -> Rule {
        let port = PortRange { first: MARKER_PORT, last: MARKER_PORT };
        let traffic = if self.is_outgoing() {
            Traffic::To(Protocol::Udp, port)
        } else {
            Traffic::From(Protocol::Udp, port)
        };
        Rule { passes: true, remote: None, traffic }
    }

    fn filter(&self) -> Filter {
        let mut rules = vec![rule("marker", Action::Pass, self.marker().matches(self.is_outgoing()))];
        for (number, generated) in self.rules.iter().enumerate() {
            // These are the API's defaults.
            let later_fragments =
                if generated.passes { LaterFragments::MatchL3 } else { LaterFragments::NoMatch };
            let plain = rule(
                &format!("rule-{number}"),
                action(generated.passes),
                generated.matches(self.is_outgoing()),
            );
            rules.push(sluice_policy::Rule { later_fragments, ..plain });
        }
        Filter {
            hook: self.hook,
            allow_established: self.allows_established,
            default_action: action(self.passes_by_default),
            ..filter(if self.is_outgoing() { "outgoing" } else { "incoming" }, &["eth0"], rules)
        }
    }

    /// The priorities put the chains before destination NAT and after source NAT, where they see the same addresses as Sluice.
    fn nftables(&self) -> String {
        let (name, start) = if self.is_outgoing() {
            ("outgoing", "type filter hook postrouting priority 200; oifname != eth0 accept")
        } else {
            ("incoming", "type filter hook prerouting priority -150; iifname != eth0 accept")
        };
        let failsafe = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept";
        let mut lines =
            vec![start.to_owned(), failsafe.to_owned(), self.marker().nftables(self.is_outgoing())];
        if self.allows_established {
            lines.push("ct state established,related accept".to_owned());
        }
        lines.extend(self.rules.iter().map(|rule| rule.nftables(self.is_outgoing())));
        lines.push(verdict(self.passes_by_default).to_owned());
        format!("  chain {name} {{\n    {}\n  }}\n", lines.join("\n    "))
    }
}

impl Rule {
    fn random(random: &mut StdRng) -> Rule {
        let protocol = if random.random_bool(0.5) { Protocol::Tcp } else { Protocol::Udp };
        let traffic = match random.random_range(0..10) {
            0 => Traffic::Any,
            1 => Traffic::Protocol(protocol),
            2 => Traffic::EchoRequests,
            3 | 4 => Traffic::From(protocol, random_ports(random)),
            _ => Traffic::To(protocol, random_ports(random)),
        };
        let remote = REMOTE_PREFIXES.choose(random).unwrap().parse().unwrap();
        let has_remote = random.random_bool(0.4);
        Rule { passes: random.random_bool(0.75), remote: has_remote.then_some(remote), traffic }
    }

    fn matches(&self, is_outgoing: bool) -> Match {
        let of_protocol = |protocol| Match { protocols: vec![protocol as u8], ..Match::default() };
        let echo_request = |family, number| IcmpMatch { family, icmp_type: Some(number), code: None };
        let mut matches = match self.traffic {
            Traffic::Any => Match::default(),
            Traffic::Protocol(protocol) => of_protocol(protocol),
            Traffic::To(protocol, ports) => Match { destination_ports: vec![ports], ..of_protocol(protocol) },
            Traffic::From(protocol, ports) => Match { source_ports: vec![ports], ..of_protocol(protocol) },
            Traffic::EchoRequests => Match {
                icmp: vec![echo_request(IcmpFamily::V4, 8), echo_request(IcmpFamily::V6, 128)],
                ..Match::default()
            },
        };
        let remote = self.remote.map(|prefix| [prefix].into_iter().collect());
        if is_outgoing {
            matches.destinations = remote;
        } else {
            matches.sources = remote;
        }
        matches
    }

    fn nftables(&self, is_outgoing: bool) -> String {
        let side = if is_outgoing { "daddr" } else { "saddr" };
        let remote = match self.remote {
            Some(IpNet::V4(prefix)) => format!("ip {side} {prefix}"),
            Some(IpNet::V6(prefix)) => format!("ip6 {side} {prefix}"),
            None => String::new(),
        };
        let of_protocol = |protocol| format!("meta l4proto {}", protocol as u8);
        let range = |PortRange { first, last }| {
            if first == last { first.to_string() } else { format!("{first}-{last}") }
        };
        let conditions = match self.traffic {
            Traffic::Any => vec![String::new()],
            Traffic::Protocol(protocol) => vec![of_protocol(protocol)],
            Traffic::To(protocol, ports) => {
                vec![format!("{} th dport {}", of_protocol(protocol), range(ports))]
            }
            Traffic::From(protocol, ports) => {
                vec![format!("{} th sport {}", of_protocol(protocol), range(ports))]
            }
            Traffic::EchoRequests => match self.remote {
                Some(IpNet::V4(_)) => vec!["icmp type echo-request".to_owned()],
                Some(IpNet::V6(_)) => vec!["icmpv6 type echo-request".to_owned()],
                None => vec!["icmp type echo-request".to_owned(), "icmpv6 type echo-request".to_owned()],
            },
        };
        let line = |condition: &String| format!("{remote} {condition} {}", verdict(self.passes));
        conditions.iter().map(line).collect::<Vec<_>>().join("\n    ")
    }
}

/// Returns a port or a range of the servers, as the uplink sees them.
fn random_ports(random: &mut StdRng) -> PortRange {
    let offset = if random.random_bool(0.3) { PUBLISHED_OFFSET } else { 0 };
    let ports = [OPEN_PORTS[0], CLOSED_PORT, OPEN_PORTS[1], OPEN_PORTS[2]];
    let first = random.random_range(0..ports.len());
    let last = if random.random_bool(0.5) { first } else { random.random_range(first..ports.len()) };
    PortRange { first: ports[first] + offset, last: ports[last] + offset }
}

fn action(passes: bool) -> Action {
    if passes { Action::Pass } else { Action::Drop }
}

fn verdict(passes: bool) -> &'static str {
    if passes { "accept" } else { "drop" }
}
