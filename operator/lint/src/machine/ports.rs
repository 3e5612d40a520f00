//! Computes which sources can open a connection to each TCP and UDP port of a machine.
//!
//! A port that is not listed is closed. A Drop rule that also tests other fields closes no port, and neither does a rate limit.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_address_set::AddressSet;
use sluice_plan::{FailsafeEntry, Fleet};
use sluice_policy::{Action, AttachMode, CLUSTER, FragmentKind, Match, PortRange, PrefixSet, TcpFlags};

use super::chain::{Chain, Step, at_least, at_most};
use super::sources::Sources;
use super::{Family, Machine};
use crate::match_space::{Product, field};
use crate::ranges::Ranges;
use crate::traffic_class::{TCP, UDP};

/// The work grows faster than the square of the rules.
pub const MAX_STEPS: usize = 1024;
const SYN: u8 = 0x02;
const PORTS: PortRange = PortRange { first: 1, last: u16::MAX };

pub struct PortContext<'a> {
    pub fleet: &'a Fleet,
    pub sets: BTreeMap<&'a str, &'a AddressSet>,
    /// Limits the result to one source address.
    pub source: Option<IpAddr>,
}

/// Ports that the same sources reach.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Opening {
    /// Only packets that meet further conditions pass, such as a source port.
    pub is_conditional: bool,
    /// Inclusive ranges.
    pub ports: Vec<(u16, u16)>,
    /// The sources in words, such as `anywhere except set geo`.
    pub from: String,
    /// `TCP`, `UDP` or both.
    pub protocols: Vec<&'static str>,
    pub families: Vec<Family>,
}

pub fn openings(machine: &Machine, chain: &Chain, context: &PortContext) -> Option<Vec<Opening>> {
    if chain.steps.len() > MAX_STEPS {
        return None;
    }
    let failsafe: Vec<_> = context
        .fleet
        .failsafe
        .ports
        .iter()
        .map(|entry| (entry, failsafe_sources(entry, machine, context.fleet)))
        .collect();
    let mut found = BTreeMap::<_, Vec<Family>>::new();
    for family in machine
        .families()
        .into_iter()
        .filter(|family| context.source.is_none_or(|source| Family::of(source) == *family))
    {
        let of_rules = chain.steps.iter().filter_map(|step| step.rule.matches.sources.as_ref());
        let sources =
            Sources::new(of_rules.chain(failsafe.iter().map(|(_, sources)| sources)), family, context);
        let mut rows = BTreeMap::<_, Vec<&str>>::new();
        for (protocol, name) in [(TCP, "TCP"), (UDP, "UDP")] {
            let probe = at_most(&new_connection(protocol, &machine.addresses));
            let probe = family.part(&probe)?;
            let gates: Vec<Gate> =
                chain.steps.iter().filter_map(|step| Gate::of(step, probe, family, &sources)).collect();
            let exempt = failsafe.iter().filter(|(entry, _)| entry.protocol == protocol);
            let exempt: Vec<_> =
                exempt.map(|(entry, from)| (entry.port.into(), sources.matching(Some(from)))).collect();
            for ((is_conditional, classes), ports) in ports_by_sources(&gates, &exempt, sources.all()) {
                let from =
                    context.source.map_or_else(|| sources.describe(&classes), |source| source.to_string());
                let ports: Vec<_> =
                    ports.spans().iter().map(|&(first, last)| (first as u16, last as u16)).collect();
                rows.entry((is_conditional, ports, from)).or_default().push(name);
            }
        }
        rows.into_iter().for_each(|row| found.entry(row).or_default().push(family));
    }
    let mut openings: Vec<Opening> = found
        .into_iter()
        .map(|(((is_conditional, ports, from), protocols), families)| Opening {
            is_conditional,
            ports,
            from,
            protocols,
            families,
        })
        .collect();
    // Single ports come before the rows that hold all the rest.
    openings.sort_by_key(|opening| opening.ports.first().is_some_and(|(first, _)| *first == PORTS.first));
    Some(openings)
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
    fn of(step: &'c Step<'a>, probe: &Product, family: Family, sources: &Sources) -> Option<Gate<'c, 'a>> {
        let others = Match { sources: None, ..step.rule.matches.clone() };
        let (most, least) = (at_most(&others), at_least(&others));
        let most = family.part(&most).filter(|most| most.meets(probe) && !step.rule.continues())?;
        let takes_all = |least: &Product| {
            (0..field::COUNT).all(|at| at == field::DESTINATION_PORT || least.0[at].covers(&probe.0[at]))
        };
        Some(Gate {
            step,
            ports: most.0[field::DESTINATION_PORT].and(&probe.0[field::DESTINATION_PORT]),
            classes: sources.matching(step.rule.matches.sources.as_ref()),
            is_conditional: !family.part(&least).is_some_and(takes_all),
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
    for hook in gates.chunk_by(|one, next| one.step.filter.hook == next.step.filter.hook) {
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
