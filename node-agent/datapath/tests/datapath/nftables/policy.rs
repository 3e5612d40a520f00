//! Generates a stateful policy for both directions, and writes it for Sluice and for nftables.

use ipnet::IpNet;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use sluice_compile::{ClassInput, compile};
use sluice_plan::{Failsafe, FailsafeEntry, NodePlan};
use sluice_policy::{Action, Filter, Hook, IcmpFamily, IcmpMatch, LaterFragments, Match, PortRange};

use super::network::{CLOSED_PORT, FAILSAFE_PORT, MARKER_PORT, NODE, OPEN_PORTS, PUBLISHED_OFFSET};
use crate::plans::{filter, rule};

const MAX_FILTERS: usize = 3;
const MAX_RULES: usize = 5;
const REMOTE_PREFIXES: [&str; 6] = [
    "198.51.100.2/32",
    "198.51.100.3/32",
    "198.51.100.0/24",
    "2001:db8::2/128",
    "2001:db8::3/128",
    "2001:db8::/64",
];

/// The marks by which the nftables rules know a packet at the failsafe's port, and their own rejections.
const FAILSAFE_MARK: u32 = 1;
const REJECTION_MARK: u32 = 2;

/// A direction without a chain is not filtered.
pub struct Policy(Vec<Chain>);

/// The filters of one hook, in the order in which they run.
struct Chain {
    hook: Hook,
    filters: Vec<RuleList>,
}

struct RuleList {
    allows_established: bool,
    rules: Vec<Rule>,
    default_action: Action,
}

struct Rule {
    action: Action,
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
    /// Without tcx, the policy has only incoming filters at XDP.
    pub fn random(random: &mut StdRng) -> Policy {
        let incoming = if random.random_bool(0.7) { Hook::Xdp } else { Hook::TcIngress };
        let hooks = if sluice_datapath::tcx() { vec![incoming, Hook::TcEgress] } else { vec![Hook::Xdp] };
        let mut chains = Vec::new();
        for hook in hooks {
            if random.random_bool(0.85) {
                chains.push(Chain::random(random, hook));
            }
        }
        Policy(chains)
    }

    pub fn plan(&self) -> NodePlan {
        let filters: Vec<Filter> = self.0.iter().flat_map(Chain::filters).collect();
        let ports = vec![FailsafeEntry::open(FAILSAFE_PORT, Protocol::Tcp as u8)];
        let failsafe = Failsafe { ports, ..Failsafe::default() };
        compile(&ClassInput { filters: filters.iter().collect(), failsafe, ..ClassInput::default() }).unwrap()
    }

    /// Returns commands that replace the previous policy.
    pub fn ruleset(&self) -> String {
        let chains: String = self.0.iter().map(Chain::nftables).collect();
        format!("add table inet firewall\ndelete table inet firewall\ntable inet firewall {{\n{chains}}}\n")
    }
}

impl Chain {
    fn random(random: &mut StdRng, hook: Hook) -> Chain {
        let mut chain = Chain { hook, filters: Vec::new() };
        let count = random.random_range(1..=MAX_FILTERS);
        // nftables rejects outgoing packets only before source NAT, where the ports of the container's servers differ.
        let rejects = !chain.is_outgoing() || random.random_bool(0.4);
        let matches_source_ports = !(chain.is_outgoing() && rejects);
        let drop_action = |random: &mut StdRng| {
            if rejects && random.random_bool(0.4) { Action::Reject } else { Action::Drop }
        };
        for number in 1..=count {
            let mut rules = Vec::new();
            for _ in 0..random.random_range(0..=MAX_RULES) {
                let action = if random.random_bool(0.65) { Action::Pass } else { drop_action(random) };
                rules.push(Rule::random(random, action));
            }
            rules.retain(|rule| matches_source_ports || !matches!(rule.traffic, Traffic::From(..)));
            let default_action = match random.random_range(0..4) {
                1.. if number < count => Action::Next,
                1 => Action::Pass,
                _ => drop_action(random),
            };
            chain.filters.push(RuleList {
                allows_established: random.random_bool(0.8),
                rules,
                default_action,
            });
        }
        chain
    }

    fn is_outgoing(&self) -> bool {
        self.hook == Hook::TcEgress
    }

    fn name(&self) -> &'static str {
        if self.is_outgoing() { "outgoing" } else { "incoming" }
    }

    fn marker(&self) -> Rule {
        let port = PortRange { first: MARKER_PORT, last: MARKER_PORT };
        let traffic = if self.is_outgoing() {
            Traffic::To(Protocol::Udp, port)
        } else {
            Traffic::From(Protocol::Udp, port)
        };
        Rule { action: Action::Pass, remote: None, traffic }
    }

    fn filters(&self) -> Vec<Filter> {
        let mut filters = Vec::new();
        for (number, list) in (0..).zip(&self.filters) {
            let mut rules = vec![rule("marker", Action::Pass, self.marker().matches(self.is_outgoing()))];
            for (number, generated) in list.rules.iter().enumerate() {
                // These are the API's defaults.
                let later_fragments = if generated.action == Action::Pass {
                    LaterFragments::MatchL3
                } else {
                    LaterFragments::NoMatch
                };
                let plain =
                    rule(&format!("rule-{number}"), generated.action, generated.matches(self.is_outgoing()));
                rules.push(sluice_policy::Rule { later_fragments, ..plain });
            }
            filters.push(Filter {
                hook: self.hook,
                priority: -number,
                allow_established: list.allows_established,
                default_action: list.default_action,
                ..filter(&format!("{}-{number}", self.name()), &["eth0"], rules)
            });
        }
        filters
    }

    /// Returns the hooks at which nftables sees the same packets as Sluice: before destination NAT, and after source NAT if it can.
    fn nftables_hooks(&self) -> &'static [&'static str] {
        let rejects = |list: &RuleList| {
            list.default_action == Action::Reject
                || list.rules.iter().any(|rule| rule.action == Action::Reject)
        };
        if !self.is_outgoing() {
            &["prerouting priority -150; iifname"]
        } else if self.filters.iter().any(rejects) {
            &["output priority 200; oifname", "forward priority 200; oifname"]
        } else {
            &["postrouting priority 200; oifname"]
        }
    }

    fn nftables(&self) -> String {
        let name = self.name();
        let mut text = String::new();
        let mut lines = vec![
            "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept".to_owned(),
            format!("meta mark {REJECTION_MARK} accept"),
            "meta mark set 0".to_owned(),
            self.marker().nftables(self.is_outgoing()),
        ];
        let (address, port) = if self.is_outgoing() { ("saddr", "sport") } else { ("daddr", "dport") };
        for (family, node) in ["ip", "ip6"].into_iter().zip(NODE) {
            lines.push(format!(
                "{family} {address} {node} tcp {port} {FAILSAFE_PORT} meta mark set {FAILSAFE_MARK}"
            ));
        }
        for (number, list) in self.filters.iter().enumerate() {
            text += &nftables_chain(&format!("{name}_{number}"), &list.nftables(self.is_outgoing()));
            lines.push(format!("jump {name}_{number}"));
        }
        for (number, hook) in self.nftables_hooks().iter().enumerate() {
            let start = format!("type filter hook {hook} != eth0 accept");
            text += &nftables_chain(&format!("{name}_hook_{number}"), &[&[start], &lines[..]].concat());
        }
        text
    }
}

fn nftables_chain(name: &str, lines: &[String]) -> String {
    format!("  chain {name} {{\n    {}\n  }}\n", lines.join("\n    "))
}

impl RuleList {
    fn nftables(&self, is_outgoing: bool) -> Vec<String> {
        let mut lines = Vec::new();
        if self.allows_established {
            lines.push("ct state established,related accept".to_owned());
        }
        lines.extend(self.rules.iter().map(|rule| rule.nftables(is_outgoing)));
        lines.push(
            Rule { action: self.default_action, remote: None, traffic: Traffic::Any }.nftables(is_outgoing),
        );
        lines
    }
}

impl Rule {
    fn random(random: &mut StdRng, action: Action) -> Rule {
        let protocol = if random.random_bool(0.5) { Protocol::Tcp } else { Protocol::Udp };
        let traffic = match random.random_range(0..10) {
            0 => Traffic::Any,
            1 => Traffic::Protocol(protocol),
            2 => Traffic::EchoRequests,
            3 | 4 => Traffic::From(protocol, random_ports(random)),
            _ => Traffic::To(protocol, random_ports(random)),
        };
        let remote = REMOTE_PREFIXES.choose(random).unwrap().parse().unwrap();
        let remote = random.random_bool(0.4).then_some(remote);
        let skips = remote.is_some()
            && matches!(traffic, Traffic::Any | Traffic::Protocol(_))
            && random.random_bool(0.5);
        Rule { action: if skips { Action::Next } else { action }, remote, traffic }
    }

    /// Whether the rule would drop, and names neither the peer nor the failsafe's port.
    fn spares_failsafe(&self, is_outgoing: bool) -> bool {
        let local_ports = match self.traffic {
            Traffic::To(_, ports) if !is_outgoing => Some(ports),
            Traffic::From(_, ports) if is_outgoing => Some(ports),
            _ => None,
        };
        let lists_port = local_ports == Some(PortRange { first: FAILSAFE_PORT, last: FAILSAFE_PORT });
        self.action.drops() && self.remote.is_none() && !lists_port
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
        let exception = if self.spares_failsafe(is_outgoing) {
            format!("meta mark != {FAILSAFE_MARK}")
        } else {
            String::new()
        };
        let mut lines = Vec::new();
        for condition in conditions {
            for verdict in verdicts(self.action, self.traffic) {
                lines.push(format!("{exception} {remote} {condition} {verdict}"));
            }
        }
        lines.join("\n    ")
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

/// Returns the ends of the nftables rules for an action. A rejection inherits the mark, and so passes the other direction's rules.
fn verdicts(action: Action, traffic: Traffic) -> Vec<String> {
    let reset = format!("meta mark set {REJECTION_MARK} reject with tcp reset");
    let error = format!("meta mark set {REJECTION_MARK} reject with icmpx port-unreachable");
    match (action, traffic) {
        (Action::Pass, _) => vec!["accept".to_owned()],
        (Action::Next, _) => vec!["return".to_owned()],
        (Action::Reject, Traffic::Any) => vec![format!("meta l4proto tcp {reset}"), error],
        (
            Action::Reject,
            Traffic::Protocol(Protocol::Tcp)
            | Traffic::To(Protocol::Tcp, _)
            | Traffic::From(Protocol::Tcp, _),
        ) => {
            vec![reset]
        }
        (Action::Reject, _) => vec![error],
        _ => vec!["drop".to_owned()],
    }
}
