//! An accepted pattern with its name and evidence.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_crds::{Connection, Match};
use sluice_policy::Defence;

use crate::candidate::{Candidate, Origin};
use crate::condition::Conditions;
use crate::evidence::{Evidence, Measurement};
use crate::packet::{Chain, Packet};
use crate::reaction::Reaction;
use crate::render::{self, FlowSpec};
use crate::{counts, naming};

/// A pattern names its sources if there are at most this many.
const MAX_SOURCES: usize = 4;
/// The samples needed from each source to conclude that there are no other sources.
const MIN_SAMPLES_PER_SOURCE: usize = 20;
/// The most IPv6 header chains that a tcpdump expression spells out.
const MAX_CHAINS: usize = 4;
const SOURCE: &str = "source";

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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    defence: Option<Defence>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    connection: Option<Connection>,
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
        let mut fields: Vec<_> = conditions
            .iter()
            .map(|one| measure.field(one.field.name(), render::describe(one), |packet| one.holds(packet)))
            .collect();
        if !sources.is_empty() {
            let list = sources.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ");
            fields.push(measure.field(SOURCE.to_owned(), list, |packet| is_from(&sources, packet)));
        }
        let chains = counts::ranked(candidate.members.iter().map(|packet| packet.chain));
        let evidence =
            measure.pattern(fields, |packet| conditions.holds(packet) && is_from(&sources, packet));
        let reactions = uses_reactions.then(|| candidate.reactions());
        let is_harmless = matches!(candidate.seed.origin, Origin::Amplified | Origin::Abnormal);
        Pattern {
            needs_flow: !is_harmless && reactions.is_some_and(|found| found.typical() != Reaction::Unknown),
            vector: candidate.seed.name.clone().unwrap_or_else(|| naming::vector(&conditions)),
            evidence: Evidence { reactions, ..evidence },
            chains: chains.into_iter().take(MAX_CHAINS).map(|(chain, _)| chain).collect(),
            conditions,
            sources,
            defence: None,
            connection: None,
        }
    }

    /// A defence applies to every source, because forged ones can change at any time.
    pub(crate) fn into_defence(mut self, defence: Defence, connection: Option<Connection>) -> Pattern {
        self.evidence.fields.retain(|field| field.field != SOURCE);
        Pattern { sources: Vec::new(), needs_flow: false, defence: Some(defence), connection, ..self }
    }

    /// Returns `Some` if the pattern matches ordinary packets too, and its rule tells them apart by their behaviour.
    pub fn defence(&self) -> Option<Defence> {
        self.defence
    }

    /// True if a rule with [`Pattern::to_match`] matches the packet. Bytes that were not captured match nothing.
    pub fn matches(&self, packet: &Packet) -> bool {
        self.conditions.holds(packet) && is_from(&self.sources, packet)
    }

    /// Returns the match of a rule with the default `laterFragments`. It never sets `destinations`.
    pub fn to_match(&self) -> Match {
        Match { connection: self.connection, ..render::to_match(&self.conditions, &self.sources) }
    }

    /// Returns a pcap-filter expression for untagged frames. For IPv6 it covers packets without extension headers and those
    /// with the header chains of the attack sample, because the language cannot skip arbitrary ones. Returns `None`
    /// for DNS names, and for a p0f signature whose options have no fixed offsets.
    pub fn tcpdump(&self) -> Option<String> {
        render::tcpdump(&self.conditions, &self.sources, &self.chains)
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

fn is_from(sources: &[IpAddr], packet: &Packet) -> bool {
    sources.is_empty() || sources.contains(&packet.source)
}

/// Returns the sources of a direct flood if they are few. Reflectors are left out, because an attacker rotates them.
fn few_sources(candidate: &Candidate) -> Vec<IpAddr> {
    let sources = counts::sources(&candidate.members);
    let are_few = matches!(candidate.seed.origin, Origin::Frequent | Origin::Abnormal)
        && sources.len() <= MAX_SOURCES
        && sources.iter().all(|(_, count)| *count >= MIN_SAMPLES_PER_SOURCE);
    let mut addresses: Vec<IpAddr> =
        sources.into_iter().filter(|_| are_few).map(|(source, _)| source).collect();
    addresses.sort_unstable();
    addresses
}
