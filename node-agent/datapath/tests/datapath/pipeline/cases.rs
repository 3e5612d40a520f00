//! One TCP and one UDP packet for each feature, which the feature must affect. A new feature does not compile without its case.

use std::any::Any;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};

use sluice_abi::{Counted, Feature, Stat};
use sluice_datapath::test_run::XdpAction;
use sluice_plan::FailsafeEntry;
use sluice_policy::pattern::{ClassicInstruction, Connection, PcapFilter};
use sluice_policy::{
    Action, Filter, LimitKey, Mark, Match, Patterns, PortRange, PrefixSet, Rate, RateLimit, Redirect,
    RedirectTarget, Rule,
};

use super::observe::{Node, Observed, REPEATS};
use crate::kernel::balancer_node::{self, VIP_V4};
use crate::kernel::frames::{ACK, V4, tcp, udp};
use crate::plans::{compile, drop_port, filter, mitigation, protection, rule, sparing};
use crate::world;

pub struct Case {
    pub node: Node,
    pub frames: [Vec<u8>; 2],
    pub is_affected: fn(&Observed) -> bool,
    _sockets: Vec<Box<dyn Any>>,
}

/// Returns `None` for a feature that no live test run can reach.
pub fn of(feature: Feature) -> Option<Case> {
    let dropping = || node(vec![on_ports(Action::Drop)]);
    let is_dropped: fn(&Observed) -> bool = |seen| seen.all_get(XdpAction::Drop);
    let (node, is_affected): (Node, fn(&Observed) -> bool) = match feature {
        Feature::Entries | Feature::Straight => (dropping(), is_dropped),
        Feature::Continuing => {
            (node(vec![on_ports(Action::Count)]), |seen| seen.counted(Counted::Continue) == REPEATS)
        }
        Feature::Large => {
            (node((2000..3100).map(drop_port).chain([on_ports(Action::Drop)]).collect()), is_dropped)
        }
        Feature::Limits => {
            (node(vec![on_ports(limit(1))]), |seen| seen.counted(Counted::Drop) == REPEATS - 1)
        }
        Feature::Marks => {
            let mark = Action::Mark(Mark { value: 1, mask: 1 });
            // Some kernels have no room for metadata.
            (node(vec![on_ports(mark)]), |seen| {
                seen.verdicts.iter().all(|(_, metadata)| *metadata > 0)
                    || seen.statistics.contains(&(Stat::Unmarked, REPEATS))
            })
        }
        Feature::Checks => (node(vec![with_program()]), is_dropped),
        Feature::Steering => {
            let target = RedirectTarget::Socket("missing".try_into().unwrap());
            (node(vec![on_ports(Action::Redirect(Redirect { target, fallback_drops: true }))]), is_dropped)
        }
        Feature::Sets => (with_set(vec![from_set(Action::Drop)], &["198.51.100.0/24"]), is_dropped),
        Feature::Established => return Some(established()),
        Feature::Failsafe => (failsafe(dropping()), |seen| seen.all_get(XdpAction::Pass)),
        Feature::FailsafeRules => (failsafe_with_rule(&[]), is_dropped),
        Feature::FailsafeSets => {
            (failsafe_with_rule(&["198.51.100.0/24"]), |seen| seen.all_get(XdpAction::Pass))
        }
        Feature::Balancer => (Node { plan: balancer_node::plan(), ..Node::default() }, |seen| {
            seen.verdicts.iter().all(|(_, tunnel)| *tunnel > 0)
        }),
        Feature::Capture => (Node { captures: true, ..dropping() }, |seen| seen.captured as u64 == REPEATS),
        Feature::Sampling => {
            (Node { samples: true, ..dropping() }, |seen| seen.samples.len() as u64 == REPEATS)
        }
        Feature::DropStream => {
            (Node { watches_drops: true, ..dropping() }, |seen| seen.samples.len() as u64 == REPEATS)
        }
        Feature::FlowTable => {
            let reply = V4 { source: VIP_V4, destination: V4.source, ..V4 };
            let sent = vec![
                reply.frame(&tcp(80, 40_000, ACK)),
                V4 { protocol: 17, ..reply }.frame(&udp(53, 40_000, b"answer")),
            ];
            let plan = compile(&[mitigation(vec![on_ports(Action::Drop)]), protection(&["eth0"])]);
            (Node { plan, sent, ..Node::default() }, |seen| seen.counted(Counted::Continue) == REPEATS)
        }
        Feature::Connections => {
            let mut unrequested = on_ports(Action::Drop);
            unrequested.matches.patterns.connection = Some(Connection::Unrequested);
            (Node { sent: vec![V4.frame(&tcp(1, 1, ACK))], ..node(vec![unrequested]) }, is_dropped)
        }
        Feature::RemoteEnds => {
            let pod = V4 { source: "10.244.0.5", destination: V4.source, ..V4 };
            let sent = vec![
                pod.frame(&tcp(8080, 40_000, ACK)),
                V4 { protocol: 17, ..pod }.frame(&udp(5353, 40_000, b"answer")),
            ];
            let mut unrequested = on_ports(Action::Drop);
            unrequested.matches.patterns.connection = Some(Connection::Unrequested);
            (Node { sent, has_later_program: true, ..node(vec![unrequested]) }, |seen| {
                seen.all_get(XdpAction::Pass)
            })
        }
        // `crate::deliveries` sends real packets, and reads the records.
        Feature::Deliveries => return None,
        // `crate::standby` arms rules in a running node, whose program has the fast path.
        Feature::Standby => return None,
        // `crate::stateful` sets the clock of every run, and tests bans with and without the fast path.
        Feature::TestClock | Feature::Bans => return None,
        Feature::Reject => (node(vec![on_ports(Action::Reject)]), |seen| seen.all_get(XdpAction::Tx)),
        Feature::Challenge => {
            (node(vec![on_ports(Action::Challenge)]), |seen| seen.counted(Counted::Continue) == REPEATS)
        }
        // Test runs at tc are never live. `crate::tc` sends real packets, and tc programs have no fast path.
        Feature::Egress | Feature::IncomingFlows | Feature::WithoutEthernet => return None,
        // The kernel runs no test frames through a bound program. `e2e/tests/filter/` sends real packets.
        Feature::VlanMetadata => return None,
    };
    let header = V4 { destination: VIP_V4, ..V4 };
    let frames = [
        header.frame(&tcp(40_000, 80, ACK)),
        V4 { protocol: 17, ..header }.frame(&udp(40_000, 53, b"query")),
    ];
    Some(Case { node, frames, is_affected, _sockets: Vec::new() })
}

pub fn node(rules: Vec<Rule>) -> Node {
    Node { plan: compile(&[filter("edge", &["eth0"], rules)]), ..Node::default() }
}

pub fn with_set(rules: Vec<Rule>, prefixes: &[&str]) -> Node {
    let set = prefixes.iter().map(|prefix| prefix.parse::<ipnet::IpNet>().unwrap()).collect();
    Node { sets: [("listed".to_owned(), set)].into(), ..node(rules) }
}

pub fn from_set(action: Action) -> Rule {
    let sources = Some(PrefixSet { sets: vec!["listed".to_owned()], ..PrefixSet::default() });
    rule("listed", action, Match { sources, ..Match::default() })
}

/// Earns too few packets during a test to change a verdict.
pub fn limit(burst: u64) -> Action {
    Action::RateLimit(RateLimit {
        rate: Rate::PacketsPerHour(burst),
        burst,
        per: LimitKey::Source,
        ban_seconds: None,
    })
}

fn on_ports(action: Action) -> Rule {
    let destination_ports = [53, 80].map(|port| PortRange { first: port, last: port }).into();
    rule("ports", action, Match { destination_ports, ..Match::default() })
}

fn with_program() -> Rule {
    let accept = ClassicInstruction(0x06, 0, 0, 1);
    let pcap = Some(PcapFilter { expression: String::new(), instructions: vec![accept] });
    rule(
        "program",
        Action::Drop,
        Match { patterns: Patterns { pcap, ..Patterns::default() }, ..Match::default() },
    )
}

fn failsafe(mut node: Node) -> Node {
    node.plan.failsafe.ports = vec![FailsafeEntry::open(80, 6), FailsafeEntry::open(53, 17)];
    (node.plan.failsafe.packets_per_second, node.plan.failsafe.burst) = (1000, 1000);
    Node { addresses: vec![VIP_V4.parse().unwrap()], ..node }
}

/// Returns a node with a rule that lists its failsafe ports.
fn failsafe_with_rule(trusted: &[&str]) -> Node {
    let node = failsafe(Node::default());
    let filter = filter("edge", &["eth0"], vec![on_ports(Action::Drop)]);
    let input = sluice_compile::ClassInput {
        filters: vec![&filter],
        failsafe: node.plan.failsafe.clone(),
        has_built_in_sets: true,
        ..Default::default()
    };
    let trusted = trusted.iter().map(|prefix| prefix.parse::<ipnet::IpNet>().unwrap()).collect();
    let sets = [(sluice_plan::NEVER_BANNED.to_owned(), trusted)].into();
    Node { plan: sluice_compile::compile(&input).unwrap(), sets, ..node }
}

/// A filter that needs a socket for every packet gets a fast path only for the mitigations in front of it.
fn established() -> Case {
    world::ip(&["link", "set", "lo", "up"]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let datagrams = UdpSocket::bind("127.0.0.1:0").unwrap();
    datagrams.connect("127.0.0.1:5000").unwrap();
    let port = |address: std::io::Result<SocketAddr>| address.unwrap().port();
    let header = V4 { source: "127.0.0.1", destination: "127.0.0.1", ..V4 };
    let frames = [
        header.frame(&tcp(port(stream.peer_addr()), port(stream.local_addr()), ACK)),
        V4 { protocol: 17, ..header }.frame(&udp(5000, port(datagrams.local_addr()), b"reply")),
    ];
    let mitigation =
        sparing(Filter { priority: 200, ..filter("flood", &["eth0"], vec![on_ports(Action::Drop)]) });
    let closed =
        Filter { allow_established: true, default_action: Action::Drop, ..filter("edge", &["eth0"], vec![]) };
    Case {
        node: Node { plan: compile(&[mitigation, closed]), ..Node::default() },
        frames,
        is_affected: |seen| seen.all_get(XdpAction::Pass),
        _sockets: vec![Box::new((listener, stream, datagrams))],
    }
}
