//! An accepted pattern with its name and evidence.

mod upstream;

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_policy::pattern::{Connection, DnsName};
use sluice_policy::{Defence, Match};

use crate::mine::candidate::{Candidate, Origin, Seed};
use crate::mine::condition::{Condition, Conditions, Form};
use crate::mine::evidence::{Evidence, FieldEvidence, Measurement};
use crate::mine::field::Field;
use crate::mine::names::{MAX_EXCEPTIONS, Name};
use crate::mine::packet::{ACK, Chain, Packet, RST, SYN, TCP, UDP};
use crate::mine::reaction::{Reaction, ReactionCounts};
use crate::mine::render::{self, FlowSpec};
use crate::mine::{clients, counts, naming, one_way};

/// A pattern names its sources if there are at most this many.
const MAX_SOURCES: usize = 4;
/// The samples needed from each source to conclude that there are no other sources.
const MIN_SAMPLES_PER_SOURCE: usize = 20;
/// The most IPv6 header chains that a tcpdump expression spells out.
const MAX_CHAINS: usize = 4;
const SOURCE: &str = "source";
const SPARED: &str = "source, except";

/// A description of flood packets that is safe to drop.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pattern {
    vector: String,
    conditions: Conditions,
    /// Empty means any source.
    sources: Vec<IpAddr>,
    /// The IPv6 header chains of the samples.
    chains: Vec<Chain>,
    evidence: Evidence,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    needs_flow: bool,
    /// A stored pattern without this field keeps the rules that it had.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_refine: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    defence: Option<Defence>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    connection: Option<Connection>,
    /// Sources that the rule leaves alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    spared: Vec<IpAddr>,
    /// Only routers get a rule. The nodes keep their own, which spares more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_for_routers: bool,
}

impl Pattern {
    pub(crate) fn new(
        candidate: &Candidate,
        attack: &[Packet],
        baseline: &[Packet],
        uses_reactions: bool,
    ) -> Pattern {
        let conditions = candidate.conditions.clone();
        let sources = few_sources(candidate);
        let measure = Measurement { attack, baseline };
        let mut fields = Vec::new();
        for condition in conditions.iter() {
            let value = render::describe(condition);
            fields.push(measure.field(condition.field.name(), value, |packet| condition.holds(packet)));
        }
        if !sources.is_empty() {
            fields.push(measure.field(SOURCE.to_owned(), list(&sources), |packet| is_from(&sources, packet)));
        }
        let chains = counts::ranked(candidate.members.iter().map(|packet| packet.chain));
        let evidence =
            measure.pattern(fields, |packet| conditions.holds(packet) && is_from(&sources, packet));
        let reactions = uses_reactions.then(|| candidate.reactions());
        let is_safe_without_flow = matches!(candidate.seed.origin, Origin::Amplified | Origin::Abnormal);
        let needs_flow = !is_safe_without_flow
            && reactions.is_some_and(|reactions| reactions.typical() != Reaction::Unknown);
        Pattern {
            needs_flow,
            may_refine: needs_flow,
            vector: candidate.seed.name.clone().unwrap_or_else(|| naming::vector(&conditions)),
            evidence: Evidence { reactions, ..evidence },
            chains: chains.into_iter().take(MAX_CHAINS).map(|(chain, _)| chain).collect(),
            conditions,
            sources,
            defence: None,
            connection: None,
            spared: Vec::new(),
            is_for_routers: false,
        }
    }

    /// Describes a rule that a node has armed. It has no baseline.
    pub(crate) fn of_standby(
        name: &str,
        conditions: Conditions,
        defence: Defence,
        connection: Option<Connection>,
        banned: Vec<IpAddr>,
        attack: &[Packet],
        reactions: ReactionCounts,
    ) -> Pattern {
        let seed = Seed { origin: Origin::Frequent, conditions, name: Some(name.to_owned()) };
        let mut pattern = Pattern::new(&Candidate::new(seed, &Vec::from_iter(attack)), attack, &[], false);
        pattern.evidence.reactions = Some(reactions);
        pattern.into_defence(defence, connection, banned)
    }

    /// Returns its protocol and its destination port, each if it has only one.
    pub fn service(&self) -> (Option<u8>, Option<u16>) {
        (self.conditions.protocol(), self.conditions.value(Field::DestinationPort).map(|port| port as u16))
    }

    /// Makes it the pattern of a defence. Only a ban has `sources`. Any other defence applies to all sources, because forged ones can
    /// change at any time.
    fn into_defence(
        mut self,
        defence: Defence,
        connection: Option<Connection>,
        sources: Vec<IpAddr>,
    ) -> Pattern {
        self.evidence.fields.retain(|field| field.field != SOURCE);
        let is_ban = !sources.is_empty();
        if is_ban {
            self.add_field(SOURCE, &sources);
        }
        Pattern {
            sources,
            needs_flow: is_ban,
            may_refine: is_ban,
            defence: Some(defence),
            connection,
            ..self
        }
    }

    /// Shows the sources that the nodes have listed so far, or as many as a status holds.
    pub(crate) fn list_sources(&mut self, sources: impl Iterator<Item = IpAddr>) {
        let sources = Vec::from_iter(sources.take(one_way::MAX_SPARED));
        *self = self.clone().into_defence(Defence::HeavySources, self.connection, sources);
    }

    #[must_use]
    pub(crate) fn sparing(mut self, mut spared: Vec<IpAddr>) -> Pattern {
        spared.sort_unstable();
        spared.dedup();
        self.evidence.fields.retain(|field| field.field != SPARED);
        if !spared.is_empty() {
            self.add_field(SPARED, &spared);
        }
        Pattern { spared, ..self }
    }

    fn add_field(&mut self, field: &str, sources: &[IpAddr]) {
        self.evidence.fields.push(FieldEvidence {
            field: field.to_owned(),
            value: list(sources),
            attack_share: self.evidence.attack_share,
            baseline_share: 0.0,
        });
    }

    /// Adapts a pattern that was mined without the baseline's unwanted packets, which may have been probes. It then spares those of
    /// their senders that use the same ports. Returns `None` if that does not make it safe.
    pub fn despite(self, unwanted: &[&Packet], attack: &[Packet]) -> Option<Pattern> {
        if !self.evidence.reactions?.typical().is_ignored_or_rejected() {
            return None;
        }
        let mut ports = clients::service(&self.conditions);
        if let Some(source_ports) = self.conditions.exact(Field::SourcePort) {
            ports.insert(source_ports.clone());
        }
        let usual: Vec<&Packet> = unwanted.iter().copied().filter(|packet| ports.holds(packet)).collect();
        let flood: Vec<&Packet> = attack.iter().filter(|packet| self.matches(packet)).collect();

        // No service receives reflected or abnormal packets, and the kernel answers pings.
        let expects_answers = !self.needs_flow || flood.first()?.is_icmp();
        let spared = one_way::senders(&usual, &flood, expects_answers)?;
        Some(self.sparing(spared))
    }

    /// Returns the defence that a node arms against the same packets, if the pattern rests on the node's reactions.
    pub(crate) fn refines(&self) -> Option<Defence> {
        if !self.may_refine {
            return None;
        }
        let conditions = &self.conditions;
        let reactions = self.evidence.reactions?;
        let is_direct = conditions.exact(Field::SourcePort).is_none()
            && conditions.get(Field::Fragment).is_none()
            && conditions.names().is_none();
        let is_junk = is_direct && reactions.typical().is_ignored_or_rejected();
        let is_port_open = conditions.exact(Field::DestinationPort).is_some() && reactions.rejected == 0;
        match (conditions.protocol()?, conditions.tcp_flags()) {
            (TCP, Some((_, set))) if set & (SYN | ACK | RST) == SYN => Some(Defence::SynChallenge),
            (TCP, Some((mask, set))) if mask & SYN != 0 && set & SYN == 0 => Some(Defence::OutOfStateTcp),
            (UDP, _) if is_junk && is_port_open => Some(Defence::UnrequestedUdp),
            (UDP, _) if is_junk => Some(Defence::NoReceiver),
            _ => None,
        }
    }

    /// Adds the retry test, because the first packet of a new client may match the pattern too.
    pub(crate) fn admitting_retries(self) -> Pattern {
        let sources = self.sources.clone();
        self.into_defence(Defence::UnrequestedUdp, Some(Connection::Unknown), sources)
    }

    /// Whether its rule lets a sender in that retries.
    pub(crate) fn admits_retries(&self) -> bool {
        self.connection == Some(Connection::Unknown)
    }

    /// Adds a sender that has turned out to be real. Returns `None` if the pattern has it already, or has no room.
    pub fn also_sparing(&self, source: IpAddr) -> Option<Pattern> {
        if self.spared.contains(&source) || self.spared.len() >= one_way::MAX_SPARED {
            return None;
        }
        let mut spared = self.spared.clone();
        spared.push(source);
        Some(self.clone().sparing(spared))
    }

    /// Leaves out a name that has turned out to exist. Returns `None` if the pattern has no names, has this one already, or has no
    /// room.
    pub fn also_passing(&self, name: &Name) -> Option<Pattern> {
        let mut names = self.conditions.names()?.clone();
        if names.except.contains(name) || names.except.len() >= MAX_EXCEPTIONS {
            return None;
        }
        names.except.insert(name.clone());
        let conditions = self.conditions.with(Condition::of(Form::Names(names)));
        Some(Pattern { conditions, ..self.clone() })
    }

    /// Returns the DNS names that must not meet the rule with [`Pattern::to_match`].
    pub fn passed_names(&self) -> impl Iterator<Item = DnsName> {
        self.conditions.names().into_iter().flat_map(|names| &names.except).map(Name::pattern)
    }

    /// Returns the name that a matching packet asks for, if the pattern is for names and the server knows this one.
    pub(crate) fn existing_name(&self, packet: &Packet) -> Option<Name> {
        let is_for_random_names = self.conditions.names().is_some_and(|names| names.on_the_wire().is_none());
        if !is_for_random_names || packet.name_exists != Some(true) {
            return None;
        }
        packet.question().map(Name::of)
    }

    /// Whether it is for UDP to many ports, among which a new one-way stream can begin.
    pub fn covers_many_ports(&self) -> bool {
        let ports = [Field::SourcePort, Field::DestinationPort];
        self.conditions.protocol() == Some(UDP)
            && ports.into_iter().all(|port| self.conditions.exact(port).is_none())
    }

    /// Returns the sources that must not meet the rule with [`Pattern::to_match`].
    pub fn spared(&self) -> &[IpAddr] {
        &self.spared
    }

    /// Returns `Some` if the pattern matches ordinary packets too, and its rule tells them apart by their behaviour.
    pub fn defence(&self) -> Option<Defence> {
        self.defence
    }

    /// True if a rule with [`Pattern::to_match`] matches the packet, and its source is not spared. Bytes that were not captured match nothing.
    pub fn matches(&self, packet: &Packet) -> bool {
        self.conditions.holds(packet)
            && is_from(&self.sources, packet)
            && !self.spared.contains(&packet.source)
    }

    /// Returns the match of a rule with the default `laterFragments`. It never sets `destinations`.
    pub fn to_match(&self) -> Match {
        let mut matches = render::to_match(&self.conditions, &self.sources);
        matches.patterns.connection = self.connection;
        matches
    }

    /// Returns a pcap-filter expression for untagged frames. For IPv6 it covers packets without extension headers and those
    /// with the header chains of the attack sample, because the language cannot skip arbitrary ones. Returns `None`
    /// for DNS names with wildcards, and for a p0f signature whose options have no fixed offsets.
    pub fn tcpdump(&self) -> Option<String> {
        let mut expression = render::tcpdump(&self.conditions, &self.sources, &self.chains)?;
        for source in &self.spared {
            expression += &format!(" and not src host {source}");
        }
        Some(expression)
    }

    pub fn flowspec(&self) -> FlowSpec {
        render::flowspec(&self.conditions, &self.sources)
    }

    /// True if the FlowSpec rule, which may lack some conditions, matches the packet.
    pub fn flowspec_matches(&self, packet: &Packet) -> bool {
        render::flowspec_holds(&self.conditions, packet) && is_from(&self.sources, packet)
    }

    /// Returns the name of the attack vector, such as `ntp-amplification`. It is a valid DNS label. Several patterns of one
    /// analysis may have the same name.
    pub fn vector(&self) -> &str {
        &self.vector
    }

    /// Whether the pattern rests on a node's reactions, and so is safe only on a node that knows the packet's flow.
    pub fn needs_flow(&self) -> bool {
        self.needs_flow
    }

    pub fn evidence(&self) -> &Evidence {
        &self.evidence
    }

    /// Records that the caller has tested the pattern against a larger baseline, and found no further match.
    pub fn set_baseline_samples(&mut self, samples: usize) {
        self.evidence.set_baseline_samples(samples);
    }
}

fn list(sources: &[IpAddr]) -> String {
    sources.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ")
}

fn is_from(sources: &[IpAddr], packet: &Packet) -> bool {
    sources.is_empty() || sources.contains(&packet.source)
}

/// Returns the sources of a direct flood if they are few. Reflectors are left out, because an attacker rotates them.
fn few_sources(candidate: &Candidate) -> Vec<IpAddr> {
    let sources = counts::sources(&candidate.members);
    let are_few = candidate.seed.origin.is_direct()
        && sources.len() <= MAX_SOURCES
        && sources.iter().all(|(_, count)| *count >= MIN_SAMPLES_PER_SOURCE);
    if !are_few {
        return Vec::new();
    }
    let mut addresses: Vec<IpAddr> = sources.into_iter().map(|(source, _)| source).collect();
    addresses.sort_unstable();
    addresses
}
