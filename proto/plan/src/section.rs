//! The named, versioned sections that follow the body of a plan from schema 4 on.
//!
//! A feature adds a section instead of a schema. Agents advertise the sections that they read, and the operator omits the others.
//! Data without which a policy would do harm, such as a condition of a Drop rule, must not merely be omitted: the planner has to
//! withhold the whole policy from such a node (`operator/src/planner/capabilities.rs`).

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;
use strum::VariantArray;

use crate::encoding::{DecodeError, decode, encode};
use crate::{Exception, NodePlan, NodeSampling};

/// One version of one section. A released encoding never changes: a new version is a new variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum Section {
    /// [`Failsafe::disabled`](crate::Failsafe::disabled), as a word with one bit for each exception.
    FailsafeExceptions,
    /// [`NodePlan::sampling`], unless it is the default.
    Sampling,
    /// Each [`BalancerPart::settings`](crate::BalancerPart::settings) that is not the default, with the part's position.
    Balancing,
    /// [`FilterTables::programs`](crate::FilterTables::programs). The planner withholds the filters that need it instead of omitting it.
    Patterns,
    /// [`FilterTables::steering`](crate::FilterTables::steering). The planner withholds the filters that need it, too.
    Steering,
    /// It never has contents. An agent that lists it runs entries with the action Challenge or the match `connection`.
    Defences,
    /// Each [`BalancerPart::service`](crate::BalancerPart::service) that is not the default, with the part's position. An agent that
    /// lists it also runs more than 256 balancers.
    Services,
    /// [`NodePlan::bgp_peers`], unless there are none.
    Bgp,
    /// Each [`BalancerPart::advertising`](crate::BalancerPart::advertising) that is not the default, with the part's position.
    Advertising,
    /// Each [`BgpPart::options`](crate::BgpPart::options) that is not the default, with the peer's position.
    BgpOptions,
    /// [`NodePlan::standby`], unless it is empty.
    Standby,
    /// Each [`Standby::guard`](crate::Standby::guard) that is not the default, with the protection's position.
    StandbyGuard,
    /// [`FilterTables::bans`](crate::FilterTables::bans), unless there are none.
    Bans,
    /// Each [`BalancerPart::fallback`](crate::BalancerPart::fallback) that is not the default, with the part's position. An agent that
    /// lists it also announces a Service in which it has no slots.
    Fallback,
    /// Each [`Standby::limits`](crate::Standby::limits) that is not the default, with the protection's position.
    StandbyLimits,
    /// It never has contents. An agent that lists it finds UDP sessions in its flow table, and announces its strays in its pongs.
    Strays,
    /// It never has contents. An agent that lists it runs `allowEstablished` at tc egress.
    IncomingFlows,
}

impl Section {
    /// Returns the name and version.
    const fn id(self) -> (&'static str, u32) {
        match self {
            Section::FailsafeExceptions => ("failsafe-exceptions", 1),
            Section::Sampling => ("sampling", 1),
            Section::Balancing => ("balancing", 1),
            Section::Patterns => ("patterns", 1),
            Section::Steering => ("steering", 1),
            Section::Defences => ("defences", 1),
            Section::Services => ("services", 1),
            Section::Bgp => ("bgp", 1),
            Section::Advertising => ("advertising", 1),
            Section::BgpOptions => ("bgp-options", 1),
            Section::Standby => ("standby", 1),
            // Sections are decoded in the order of their names, and this one extends `standby`.
            Section::StandbyGuard => ("standby-guard", 1),
            Section::Bans => ("bans", 1),
            Section::Fallback => ("fallback", 1),
            Section::StandbyLimits => ("standby-limits", 1),
            Section::Strays => ("strays", 1),
            Section::IncomingFlows => ("incoming-flows", 1),
        }
    }

    /// Describes what a node does differently without this section.
    pub const fn effect_of_omission(self) -> &'static str {
        match self {
            Section::FailsafeExceptions => {
                "the failsafe exceptions that failsafe.disabled turns off still pass before any rule"
            }
            Section::Sampling => "the fleet's sampling and sflow settings do not apply",
            Section::Balancing => "a backend change resets the connections whose ring slots move",
            Section::Patterns => "rules cannot use dns, p0f, pcap or queues",
            Section::Steering => "filters cannot use Redirect, Shape, steering or Offload",
            Section::Defences => "rules cannot use Challenge or connection",
            Section::Services => "Services always use the tunnel, and kube-proxy is not checked",
            Section::Bgp => "the node opens no BGP session",
            Section::Advertising => "the layer2 and withoutEndpoints settings of pools do not apply",
            Section::BgpOptions => "sourceAddress and flowSpec.communities of its peers do not apply",
            Section::Standby => "the node stops only floods that have a pattern, and only with the operator",
            Section::StandbyGuard => "approved defences and lowered thresholds do not apply",
            Section::StandbyLimits => "the node limits no requests, and ignores the limits of other nodes",
            Section::Bans => "rules with banFor limit the rate, but ban no source",
            Section::Fallback => "a backend that recovers gets no traffic without the operator",
            Section::Strays => "new UDP sessions stay with a draining backend",
            Section::IncomingFlows => "outgoing filters cannot use allowEstablished",
        }
    }

    /// Whether its omission concerns the policies of this kind.
    pub fn affects(self, part: Part) -> bool {
        match self {
            Section::FailsafeExceptions
            | Section::Patterns
            | Section::Steering
            | Section::Defences
            | Section::IncomingFlows
            | Section::Bans => part == Part::Filter,
            Section::Sampling | Section::Standby | Section::StandbyGuard | Section::StandbyLimits => {
                part == Part::Protection
            }
            Section::Balancing
            | Section::Services
            | Section::Advertising
            | Section::Fallback
            | Section::Strays => part == Part::Balancer,
            Section::Bgp | Section::BgpOptions => part == Part::BgpPeer,
        }
    }

    /// Returns `None` if the plan has nothing to put in this section.
    fn encode(self, plan: &NodePlan) -> Option<Vec<u8>> {
        match self {
            Section::FailsafeExceptions => {
                let disabled = &plan.failsafe.disabled;
                (!disabled.is_empty()).then(|| encode(&Exception::to_bits(disabled)))
            }
            Section::Sampling => (plan.sampling != NodeSampling::default()).then(|| encode(&plan.sampling)),
            Section::Balancing => encode_non_default(plan.balancers.parts.iter().map(|part| &part.settings)),
            Section::Steering => {
                let steering = &plan.filters.tables.steering;
                (!steering.is_empty()).then(|| encode(steering))
            }
            Section::Defences | Section::Strays | Section::IncomingFlows => None,
            Section::Bans => {
                (!plan.filters.tables.bans.is_empty()).then(|| encode(&plan.filters.tables.bans))
            }
            Section::Standby => (!plan.standby.is_empty()).then(|| encode(&plan.standby)),
            Section::StandbyGuard => encode_non_default(plan.standby.iter().map(|standby| &standby.guard)),
            Section::StandbyLimits => encode_non_default(plan.standby.iter().map(|standby| &standby.limits)),
            Section::Bgp => (!plan.bgp_peers.is_empty()).then(|| encode(&plan.bgp_peers)),
            Section::BgpOptions => encode_non_default(plan.bgp_peers.iter().map(|peer| &peer.options)),
            Section::Services => encode_non_default(plan.balancers.parts.iter().map(|part| &part.service)),
            Section::Advertising => {
                encode_non_default(plan.balancers.parts.iter().map(|part| &part.advertising))
            }
            Section::Fallback => encode_non_default(plan.balancers.parts.iter().map(|part| &part.fallback)),
            Section::Patterns => {
                let programs = &plan.filters.tables.programs;
                (!programs.entries.is_empty()).then(|| encode(programs))
            }
        }
    }

    fn decode_into(self, plan: &mut NodePlan, bytes: &[u8]) -> Result<(), DecodeError> {
        match self {
            Section::FailsafeExceptions => plan.failsafe.disabled = Exception::from_bits(decode(bytes)?),
            Section::Sampling => plan.sampling = decode(bytes)?,
            Section::Defences | Section::Strays | Section::IncomingFlows => {}
            Section::Bans => plan.filters.tables.bans = decode(bytes)?,
            Section::Standby => plan.standby = decode(bytes)?,
            Section::StandbyGuard => {
                decode_non_default(bytes, &mut plan.standby, |standby| &mut standby.guard)?
            }
            Section::StandbyLimits => {
                decode_non_default(bytes, &mut plan.standby, |standby| &mut standby.limits)?
            }
            Section::Bgp => plan.bgp_peers = decode(bytes)?,
            Section::BgpOptions => decode_non_default(bytes, &mut plan.bgp_peers, |peer| &mut peer.options)?,
            Section::Services => {
                decode_non_default(bytes, &mut plan.balancers.parts, |part| &mut part.service)?
            }
            Section::Advertising => {
                decode_non_default(bytes, &mut plan.balancers.parts, |part| &mut part.advertising)?
            }
            Section::Fallback => {
                decode_non_default(bytes, &mut plan.balancers.parts, |part| &mut part.fallback)?
            }
            Section::Patterns => plan.filters.tables.programs = decode(bytes)?,
            Section::Steering => plan.filters.tables.steering = decode(bytes)?,
            Section::Balancing => {
                decode_non_default(bytes, &mut plan.balancers.parts, |part| &mut part.settings)?
            }
        }
        Ok(())
    }
}

/// Encodes each entry that is not the default, with its position. Returns `None` if there is none.
fn encode_non_default<'a, T: Default + PartialEq + Serialize + 'a>(
    entries: impl Iterator<Item = &'a T>,
) -> Option<Vec<u8>> {
    let used: Vec<_> = (0u32..).zip(entries).filter(|(_, entry)| **entry != T::default()).collect();
    (!used.is_empty()).then(|| encode(&used))
}

/// The inverse of [`encode_non_default`]. It stores each entry in the `field` of the item at its position.
fn decode_non_default<I, T: DeserializeOwned>(
    bytes: &[u8],
    items: &mut [I],
    field: fn(&mut I) -> &mut T,
) -> Result<(), DecodeError> {
    for (position, entry) in decode::<Vec<(u32, T)>>(bytes)? {
        let item = items.get_mut(position as usize).ok_or(DecodeError::NotCanonical)?;
        *field(item) = entry;
    }
    Ok(())
}

/// The kinds of policy that a plan contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Filter,
    Balancer,
    Protection,
    BgpPeer,
}

/// `NAME/VERSION`, as agents advertise it.
impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, version) = self.id();
        write!(f, "{name}/{version}")
    }
}

/// A set of sections. The bits are not stored or sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sections(u32);

impl Sections {
    pub const NONE: Sections = Sections(0);
    pub const ALL: Sections = Sections(u32::MAX >> (32 - Section::VARIANTS.len()));

    /// Ignores sections that this release does not know.
    pub fn from_ids(ids: &[String]) -> Sections {
        Sections::ALL.filter(|section| ids.contains(&section.to_string()))
    }

    pub fn ids(self) -> Vec<String> {
        self.iter().map(|section| section.to_string()).collect()
    }

    pub fn contains(self, section: Section) -> bool {
        self.0 & 1 << section as u32 != 0
    }

    pub fn iter(self) -> impl Iterator<Item = Section> {
        Section::VARIANTS.iter().copied().filter(move |section| self.contains(*section))
    }

    #[must_use]
    pub fn filter(self, keep: impl Fn(Section) -> bool) -> Sections {
        Sections(self.iter().filter(|section| keep(*section)).map(|section| 1 << section as u32).sum())
    }
}

/// Name, version and contents of each section, sorted.
pub(crate) type EncodedSections = Vec<(String, u32, Vec<u8>)>;

impl NodePlan {
    /// Returns the sections that this plan has contents for.
    pub fn sections(&self) -> Sections {
        Sections::ALL.filter(|section| section.encode(self).is_some())
    }

    pub(crate) fn encode_sections(&self, sections: Sections) -> EncodedSections {
        let mut encoded = Vec::new();
        for section in sections.iter() {
            if let Some(contents) = section.encode(self) {
                let (name, version) = section.id();
                encoded.push((name.to_owned(), version, contents));
            }
        }
        encoded.sort_unstable();
        encoded
    }

    /// Rejects unknown sections, because a plan that is read in part could drop or pass the wrong packets.
    pub(crate) fn decode_sections(&mut self, sections: &EncodedSections) -> Result<(), DecodeError> {
        for (name, version, bytes) in sections {
            let known = Sections::ALL.iter().find(|section| section.id() == (name.as_str(), *version));
            let unknown = || DecodeError::UnknownSection { name: name.clone(), version: *version };
            known.ok_or_else(unknown)?.decode_into(self, bytes)?;
        }
        // Read-back encodes the plan again, and must arrive at the same hash.
        if self.encode_sections(Sections::ALL) == *sections { Ok(()) } else { Err(DecodeError::NotCanonical) }
    }
}
