//! Computes which peers can open a connection to each TCP and UDP port of a machine, and to which of their ports the machine can.
//!
//! A port is open only if the filters of the other direction also pass the answers. A port that is not listed is closed.
//! A Drop rule that also tests other fields closes no port, and neither does a rate limit.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_address_set::AddressSet;
use sluice_plan::{FailsafeEntry, Fleet};
use sluice_policy::{Action, AttachMode, CLUSTER, FragmentKind, Match, PortRange, PrefixSet, TcpFlags};

use super::chain::{Chain, Step, at_least, at_most};
use super::sources::Sources;
use super::{Family, Interface, Machine};
use crate::direction::{Direction, reversed};
use crate::match_space::{Product, field};
use crate::ranges::Ranges;
use crate::traffic_class::{ACK, EPHEMERAL, SYN, TCP, UDP};

/// The work grows faster than the square of the rules.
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

pub fn openings(
    machine: &Machine,
    interface: &Interface,
    direction: Direction,
    context: &PortContext,
) -> Option<Vec<Opening>> {
    let path = Path::of(machine, interface, direction, context.fleet)?;
    let mut families_by_row = BTreeMap::<_, Vec<Family>>::new();
    let is_asked = |family: &Family| context.source.is_none_or(|source| Family::of(source) == *family);
    for family in machine.families().into_iter().filter(is_asked) {
        let of_rules = path.requests.iter().chain(&path.answers).filter_map(Step::peers);
        let peers =
            Sources::new(of_rules.chain(path.failsafe.iter().map(|(_, peers)| peers)), family, context);
        let mut protocols_by_row = BTreeMap::<_, Vec<&str>>::new();
        for (protocol, name) in [(TCP, "TCP"), (UDP, "UDP")] {
            let gates = path.gates(protocol, family, &machine.addresses, &peers)?;
            let exempt = path.failsafe.iter().filter(|(entry, _)| entry.protocol == protocol);
            let exempt: Vec<_> =
                exempt.map(|(entry, from)| (entry.port.into(), peers.matching(Some(from)))).collect();
            for ((is_conditional, classes), ports) in ports_by_sources(&gates, &exempt, peers.all()) {
                let from =
                    context.source.map_or_else(|| peers.describe(&classes), |source| source.to_string());
                let ports: Vec<_> =
                    ports.spans().iter().map(|&(first, last)| (first as u16, last as u16)).collect();
                protocols_by_row.entry((is_conditional, ports, from)).or_default().push(name);
            }
        }
        for row in protocols_by_row {
            families_by_row.entry(row).or_default().push(family);
        }
    }
    let mut openings = Vec::new();
    for (((is_conditional, ports, from), protocols), families) in families_by_row {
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
    /// The failsafe's ports, each with the peers that reach it.
    failsafe: Vec<(&'a FailsafeEntry, PrefixSet)>,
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
            failsafe.extend(
                fleet.failsafe.ports.iter().map(|entry| (entry, failsafe_sources(entry, machine, fleet))),
            );
        }
        let is_small = requests.len() + answers.len() <= MAX_STEPS;
        is_small.then_some(Path { direction, requests, answers, failsafe })
    }

    fn gates(
        &self,
        protocol: u8,
        family: Family,
        own: &[IpAddr],
        peers: &Sources,
    ) -> Option<Vec<Gate<'_, 'a>>> {
        let incoming = new_connection(protocol, own);
        let request = if self.direction == Direction::Incoming { incoming } else { reversed(incoming) };
        let answer = answer_to(request.clone());
        let mut gates = Vec::new();
        for (steps, packets, port_field) in
            [(&self.requests, request, field::DESTINATION_PORT), (&self.answers, answer, field::SOURCE_PORT)]
        {
            let packets = at_most(&packets);
            let probe = Probe { packets: family.part(&packets)?, port_field };
            gates.extend(steps.iter().filter_map(|step| Gate::of(step, &probe, family, peers)));
        }
        Some(gates)
    }
}

/// Returns the first answer to a client with a usual port.
fn answer_to(request: Match) -> Match {
    let (first, last) = EPHEMERAL;
    let tcp_flags = request.tcp_flags.map(|_| TcpFlags { set: SYN | ACK, unset: !(SYN | ACK) });
    Match { destination_ports: vec![PortRange { first, last }], tcp_flags, ..reversed(request) }
}

/// The first packets of one side of all connections, in one protocol and family.
struct Probe<'p> {
    packets: &'p Product,
    /// The field that holds the server's port.
    port_field: usize,
}

/// `restrictFailsafePorts` does not apply to a machine with an offloaded filter.
fn failsafe_sources(entry: &FailsafeEntry, machine: &Machine, fleet: &Fleet) -> PrefixSet {
    if fleet.restricts(entry) && machine.filters.iter().all(|filter| filter.attach != AttachMode::Offload) {
        PrefixSet { sets: vec![CLUSTER.to_owned()], ..fleet.admin_prefixes().collect() }
    } else {
        entry.sources.iter().copied().collect()
    }
}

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
    classes: Ranges,
    /// It matches only some packets of these ports and sources.
    is_conditional: bool,
}

impl<'c, 'a> Gate<'c, 'a> {
    fn of(step: &'c Step<'a>, probe: &Probe, family: Family, peers: &Sources) -> Option<Gate<'c, 'a>> {
        let Probe { packets, port_field } = *probe;
        let other_fields = Direction::of(step.filter).without_peers(&step.rule.matches);
        let possible = at_most(&other_fields);
        let possible =
            family.part(&possible).filter(|possible| possible.meets(packets) && !step.rule.continues())?;
        let takes_all = |certain: &Product| {
            (0..field::COUNT).all(|field| field == port_field || certain.0[field].covers(&packets.0[field]))
        };
        Some(Gate {
            step,
            ports: possible.0[port_field].and(&packets.0[port_field]),
            classes: peers.matching(step.peers()),
            is_conditional: !family.part(&at_least(&other_fields)).is_some_and(takes_all),
        })
    }
}

/// Returns the open ports by whether they are conditional and by their source classes. `exempt` has the failsafe's ports.
fn ports_by_sources(
    gates: &[Gate],
    exempt: &[(u128, Ranges)],
    all: &Ranges,
) -> BTreeMap<(bool, Ranges), Ranges> {
    let spans = gates.iter().flat_map(|gate| gate.ports.spans()).copied();
    let spans = spans
        .chain(exempt.iter().map(|(port, _)| (*port, *port)))
        .chain([(PORTS.first.into(), PORTS.last.into())]);
    let edges: BTreeSet<u128> = spans.flat_map(|(first, last)| [first, last + 1]).collect();
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for (&first, &end) in edges.iter().zip(edges.iter().skip(1)) {
        let mut here: Vec<&Gate> = gates.iter().filter(|gate| gate.ports.has_any(first, first)).collect();
        let possible = passing(&here, all);
        here.retain(|gate| !gate.is_conditional);
        let exempt = exempt.iter().filter(|(port, _)| *port == first);
        let open = exempt.fold(passing(&here, all), |open, (_, classes)| open.or(classes));
        let conditional = (!open.covers(&possible)).then_some((true, possible));
        for key in conditional.into_iter().chain((!open.is_empty()).then_some((false, open))) {
            found.entry(key).or_default().push((first, end - 1));
        }
    }
    found.into_iter().map(|(key, ports)| (key, Ranges::of(ports))).collect()
}

/// Returns the classes of which some packets pass every hook.
fn passing(gates: &[&Gate], all: &Ranges) -> Ranges {
    let mut undecided = all.clone();
    for hook in gates.chunk_by(|one, next| one.step.hook == next.step.hook) {
        let mut passed = Ranges::default();
        for filter in hook.chunk_by(|one, next| one.step.position == next.step.position) {
            let mut skipping = Ranges::default();
            for gate in filter {
                match gate.step.rule.action {
                    Action::Pass => passed = passed.or(&undecided.and(&gate.classes)),
                    Action::Next => skipping = skipping.or(&undecided.and(&gate.classes)),
                    _ => {}
                }
                if !gate.is_conditional {
                    undecided = undecided.without(&gate.classes);
                }
            }
            undecided = undecided.or(&skipping);
        }
        undecided = undecided.or(&passed);
    }
    undecided
}
