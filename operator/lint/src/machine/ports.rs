//! Computes which peers can open a connection to each TCP and UDP port of a machine, and to which of their ports the machine can.
//!
//! A port is open only if the filters of the other direction also pass the answers. A port that is not listed is closed.
//! A Drop rule that also tests other fields closes no port, and neither does a rate limit.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_address_set::AddressSet;
use sluice_plan::{FailsafeEntry, Fleet, NODE_SUBNETS, PortScope};
use sluice_policy::match_space::{Field, Product};
use sluice_policy::{Action, CLUSTER, FragmentKind, Match, PortRange, PrefixSet, Ranges, TcpFlags};

use super::chain::{Chain, Step, at_least, at_most};
use super::sources::Sources;
use super::{Family, Interface, Machine};
use crate::direction::{Direction, reversed};
use crate::traffic_class::{ACK, EPHEMERAL, SYN, TCP, UDP};

/// Limits the steps of one summary, because the work grows faster than their square.
pub const MAX_STEPS: usize = 1024;
const PORTS: PortRange = PortRange { first: 1, last: u16::MAX };

pub struct PortContext<'a> {
    pub fleet: &'a Fleet,
    pub sets: BTreeMap<&'a str, &'a AddressSet>,
    /// Limits the result to one peer's address.
    pub source: Option<IpAddr>,
}

/// Ports that are open for the same peers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Opening {
    /// Only packets that meet further conditions pass, such as a source port.
    pub is_conditional: bool,
    /// Inclusive ranges.
    pub ports: Vec<(u16, u16)>,
    /// The peers in words, such as `anywhere except set geo`.
    pub from: String,
    /// `TCP`, `UDP` or both.
    pub protocols: Vec<&'static str>,
    pub families: Vec<Family>,
}

/// The part of an [`Opening`] that protocols and families can share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    is_conditional: bool,
    ports: Vec<(u16, u16)>,
    from: String,
}

pub fn openings(
    machine: &Machine,
    interface: &Interface,
    direction: Direction,
    context: &PortContext,
) -> Option<Vec<Opening>> {
    let path = Path::of(machine, interface, direction, context.fleet)?;
    let mut families_by_row = BTreeMap::<_, Vec<Family>>::new();
    let is_requested = |family: &Family| context.source.is_none_or(|source| Family::of(source) == *family);
    for family in machine.families().into_iter().filter(is_requested) {
        for row_with_protocols in path.rows(family, &machine.addresses, context)? {
            families_by_row.entry(row_with_protocols).or_default().push(family);
        }
    }

    let mut openings = Vec::new();
    for ((Row { is_conditional, ports, from }, protocols), families) in families_by_row {
        openings.push(Opening { is_conditional, ports, from, protocols, families });
    }
    // Single ports come before the rows that hold all the rest.
    openings.sort_by_key(|opening| opening.ports.first().is_some_and(|(first, _)| *first == PORTS.first));
    Some(openings)
}

/// The steps that a new connection and its answers meet on one interface.
struct Path<'a> {
    direction: Direction,
    requests: Vec<Step<'a>>,
    answers: Vec<Step<'a>>,
    failsafe: Vec<FailsafePort<'a>>,
}

/// A port of the failsafe, with the peers for which it is open.
struct FailsafePort<'a> {
    entry: &'a FailsafeEntry,
    /// No rule applies to these.
    exempt: PrefixSet,
    /// These meet the rules that name them or the port.
    strangers: Option<PrefixSet>,
}

impl<'a> FailsafePort<'a> {
    fn of(entry: &'a FailsafeEntry, fleet: &Fleet) -> FailsafePort<'a> {
        if !entry.sources.is_empty() {
            return FailsafePort { entry, exempt: entry.sources.iter().copied().collect(), strangers: None };
        }
        let exempt = PrefixSet { sets: vec![CLUSTER.to_owned()], ..fleet.admin_prefixes().collect() };
        let strangers = match fleet.scope_of(entry) {
            PortScope::Sources => Some(PrefixSet::default()),
            PortScope::Subnets => {
                Some(PrefixSet { sets: vec![NODE_SUBNETS.to_owned()], ..PrefixSet::default() })
            }
            PortScope::Trusted => None,
        };
        FailsafePort { entry, exempt, strangers }
    }
}

impl<'a> Path<'a> {
    /// Returns `None` if there are too many steps.
    fn of(
        machine: &Machine<'a>,
        interface: &Interface,
        direction: Direction,
        fleet: &'a Fleet,
    ) -> Option<Path<'a>> {
        let requests = Chain::of(machine, interface, direction).steps;
        let mut answers = Chain::of(machine, interface, direction.opposite()).all_steps();
        answers.retain(Step::affects_verdicts);
        let mut failsafe = Vec::new();
        if direction == Direction::Incoming {
            failsafe.extend(fleet.failsafe.ports.iter().map(|entry| FailsafePort::of(entry, fleet)));
        }
        if requests.len() + answers.len() > MAX_STEPS {
            return None;
        }
        Some(Path { direction, requests, answers, failsafe })
    }

    /// Returns the open ports of one family, each row with its protocols.
    fn rows(
        &self,
        family: Family,
        local_addresses: &[IpAddr],
        context: &PortContext,
    ) -> Option<BTreeMap<Row, Vec<&'static str>>> {
        let of_rules = self.requests.iter().chain(&self.answers).filter_map(Step::peers);
        let of_failsafe = self.failsafe.iter().flat_map(|port| port.strangers.iter().chain([&port.exempt]));
        let peers = Sources::new(of_rules.chain(of_failsafe), family, context);

        let mut protocols_by_row = BTreeMap::<Row, Vec<&str>>::new();
        for (protocol, name) in [(TCP, "TCP"), (UDP, "UDP")] {
            let gates = self.gates(protocol, family, local_addresses, &peers)?;
            let exempt = self.exempt_ports(protocol, &peers);
            for (Access { is_conditional, classes }, ports) in ports_by_access(&gates, &exempt, peers.all()) {
                let from = match context.source {
                    Some(source) => source.to_string(),
                    None => peers.describe(&classes),
                };
                let ports = ports.spans().iter().map(|&(first, last)| (first as u16, last as u16)).collect();
                protocols_by_row.entry(Row { is_conditional, ports, from }).or_default().push(name);
            }
        }
        Some(protocols_by_row)
    }

    fn exempt_ports(&self, protocol: u8, peers: &Sources) -> Vec<ExemptPort> {
        let with_classes = |port: &FailsafePort| ExemptPort {
            port: port.entry.port,
            exempt: peers.matching(Some(&port.exempt)),
            strangers: port.strangers.as_ref().map_or_default(|strangers| peers.matching(Some(strangers))),
        };
        self.failsafe.iter().filter(|port| port.entry.protocol == protocol).map(with_classes).collect()
    }

    /// Returns the effects of the steps on requests, followed by those on answers.
    fn gates(
        &self,
        protocol: u8,
        family: Family,
        local_addresses: &[IpAddr],
        peers: &Sources,
    ) -> Option<Vec<Gate<'_, 'a>>> {
        let incoming = new_connection(protocol, local_addresses);
        let request = if self.direction == Direction::Incoming { incoming } else { reversed(incoming) };
        let answer = answer_to(request.clone());
        let sides =
            [(&self.requests, request, Field::DestinationPort), (&self.answers, answer, Field::SourcePort)];
        let mut gates = Vec::new();
        for (steps, matches, port_field) in sides {
            let packets = at_most(&matches);
            let probe = Probe { packets: family.part(&packets)?, port_field };
            gates.extend(steps.iter().filter_map(|step| Gate::of(step, &probe, family, peers)));
        }
        Some(gates)
    }
}

/// Returns the first answer to a request, for a client with an ephemeral port.
fn answer_to(request: Match) -> Match {
    let tcp_flags = request.tcp_flags.map(|_| TcpFlags { set: SYN | ACK, unset: !(SYN | ACK) });
    Match { destination_ports: vec![EPHEMERAL], tcp_flags, ..reversed(request) }
}

/// The first packets of one side of all connections, in one protocol and family.
struct Probe<'p> {
    packets: &'p Product,
    /// The field that holds the server's port.
    port_field: Field,
}

/// Matches the first packet of a connection to any port of these addresses.
pub fn new_connection(protocol: u8, addresses: &[IpAddr]) -> Match {
    Match {
        destinations: Some(addresses.iter().copied().collect()),
        protocols: vec![protocol],
        source_ports: vec![PORTS],
        destination_ports: vec![PORTS],
        tcp_flags: (protocol == TCP).then_some(TcpFlags { set: SYN, unset: !SYN }),
        fragments: vec![FragmentKind::None],
        ..Match::default()
    }
}

/// The effect of a step on new connections of one protocol and family.
struct Gate<'c, 'a> {
    step: &'c Step<'a>,
    ports: Ranges,
    /// The classes of the peers that it matches, as [`Sources`] numbers them.
    classes: Ranges,
    /// It matches only some packets of these ports and sources.
    is_conditional: bool,
}

impl<'c, 'a> Gate<'c, 'a> {
    fn of(step: &'c Step<'a>, probe: &Probe, family: Family, peers: &Sources) -> Option<Gate<'c, 'a>> {
        if step.rule.continues() {
            return None;
        }
        let Probe { packets, port_field } = *probe;
        let other_fields = Direction::of(step.filter).without_peers(&step.rule.matches);
        let possible = at_most(&other_fields);
        let possible = family.part(&possible)?;
        if !possible.meets(packets) {
            return None;
        }
        let certain = at_least(&other_fields);
        let matches_all =
            family.part(&certain).is_some_and(|certain| certain.covers_except(packets, &[port_field]));
        Some(Gate {
            step,
            ports: possible[port_field].intersection(&packets[port_field]),
            classes: peers.matching(step.peers()),
            is_conditional: !matches_all,
        })
    }
}

/// A [`FailsafePort`] with the classes of its peers.
struct ExemptPort {
    port: u16,
    exempt: Ranges,
    strangers: Ranges,
}

impl ExemptPort {
    /// Returns the classes of which some packets pass these gates of the port.
    fn passing_classes(&self, gates: &[&Gate]) -> Ranges {
        let applies = |Gate { step, .. }: &&Gate| {
            matches!(step.rule.action, Action::Pass | Action::Next)
                || step.filter.applies_at_failsafe(&step.rule, self.port)
        };
        let gates: Vec<&Gate> = gates.iter().copied().filter(applies).collect();
        self.exempt.union(&passing_classes(&gates, &self.strangers))
    }
}

/// The peers that reach a port.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Access {
    is_conditional: bool,
    classes: Ranges,
}

/// Groups the open ports by the peers that reach them.
fn ports_by_access(gates: &[Gate], exempt: &[ExemptPort], all_classes: &Ranges) -> BTreeMap<Access, Ranges> {
    let edges = port_edges(gates, exempt);
    let mut spans_by_access = BTreeMap::<Access, Vec<_>>::new();
    for (&first, &end) in edges.iter().zip(edges.iter().skip(1)) {
        let mut gates_of_port: Vec<&Gate> = gates.iter().filter(|gate| gate.ports.contains(first)).collect();
        let possible = passing_classes(&gates_of_port, all_classes);

        gates_of_port.retain(|gate| !gate.is_conditional);
        let mut certain = passing_classes(&gates_of_port, all_classes);
        for exempt_port in exempt.iter().filter(|exempt_port| u128::from(exempt_port.port) == first) {
            certain = certain.union(&exempt_port.passing_classes(&gates_of_port));
        }

        let mut record = |access| spans_by_access.entry(access).or_default().push((first, end - 1));
        if !certain.covers(&possible) {
            record(Access { is_conditional: true, classes: possible });
        }
        if !certain.is_empty() {
            record(Access { is_conditional: false, classes: certain });
        }
    }
    spans_by_access.into_iter().map(|(access, spans)| (access, Ranges::of(spans))).collect()
}

/// Returns the ports at which a range begins, and those that follow the end of one. All ports between two edges are treated alike.
fn port_edges(gates: &[Gate], exempt: &[ExemptPort]) -> BTreeSet<u128> {
    let mut edges = BTreeSet::from([u128::from(PORTS.first), u128::from(PORTS.last) + 1]);
    for &(first, last) in gates.iter().flat_map(|gate| gate.ports.spans()) {
        edges.extend([first, last + 1]);
    }
    for exempt_port in exempt {
        let port = u128::from(exempt_port.port);
        edges.extend([port, port + 1]);
    }
    edges
}

/// Returns the classes of which some packets pass every hook.
fn passing_classes(gates: &[&Gate], all: &Ranges) -> Ranges {
    let mut undecided = all.clone();
    for gates_of_hook in gates.chunk_by(|gate, next| gate.step.hook == next.step.hook) {
        // A Pass skips the rest of its hook, and a Next the rest of its filter. Their classes are undecided again afterwards.
        let mut passed = Ranges::default();
        for gates_of_filter in gates_of_hook.chunk_by(|gate, next| gate.step.position == next.step.position) {
            let mut skipping = Ranges::default();
            for gate in gates_of_filter {
                match gate.step.rule.action {
                    Action::Pass => passed = passed.union(&undecided.intersection(&gate.classes)),
                    Action::Next => skipping = skipping.union(&undecided.intersection(&gate.classes)),
                    _ => {}
                }
                if !gate.is_conditional {
                    undecided = undecided.without(&gate.classes);
                }
            }
            undecided = undecided.union(&skipping);
        }
        undecided = undecided.union(&passed);
    }
    undecided
}
