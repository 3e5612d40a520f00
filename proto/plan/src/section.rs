//! The named, versioned sections that follow the body of a plan from schema 4 on.
//!
//! A feature adds a section instead of a schema. An agent rejects a plan with a section that it does not know, and keeps its own.
//! Every new behaviour of an agent must therefore show in the plan's bytes.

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
    /// [`Failsafe::rules`](crate::Failsafe::rules).
    FailsafeRules,
    /// Each [`FailsafeEntry::scope`](crate::FailsafeEntry::scope) that is not the default, with the port's position.
    FailsafeScopes,
    /// [`NodePlan::sampling`], unless it is the default.
    Sampling,
    /// Each [`BalancerPart::settings`](crate::BalancerPart::settings) that is not the default, with the part's position.
    Balancing,
    /// [`FilterTables::programs`](crate::FilterTables::programs).
    Patterns,
    /// [`FilterTables::steering`](crate::FilterTables::steering).
    Steering,
    /// Each [`BalancerPart::service`](crate::BalancerPart::service) that is not the default, with the part's position.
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
    /// [`FilterTables::rejects`](crate::FilterTables::rejects), unless there are none.
    Rejects,
    /// Each [`FilterPart::unlogged`](crate::FilterPart::unlogged) that is not empty, with the part's position.
    Unlogged,
    /// Each [`BalancerPart::fallback`](crate::BalancerPart::fallback) that is not the default, with the part's position.
    Fallback,
    /// Each [`Standby::limits`](crate::Standby::limits) that is not the default, with the protection's position.
    StandbyLimits,
    /// Each [`Interfaces::outward`](crate::Interfaces::outward) that is set, with the filter's position.
    Outward,
    /// Each [`Standby::connection_limits`](crate::Standby::connection_limits) that is not empty, with the protection's position.
    StandbyConnections,
    /// Each [`BalancerPart::maintenance`](crate::BalancerPart::maintenance) that is not the default, with the part's position.
    Maintenance,
    /// Each [`BalancerPart::has_default_check`](crate::BalancerPart::has_default_check) that is set, with the part's position.
    DefaultChecks,
}

impl Section {
    /// Returns the name and version.
    const fn id(self) -> (&'static str, u32) {
        match self {
            Section::FailsafeExceptions => ("failsafe-exceptions", 1),
            Section::FailsafeRules => ("failsafe-rules", 1),
            Section::FailsafeScopes => ("failsafe-scopes", 1),
            Section::Sampling => ("sampling", 1),
            Section::Balancing => ("balancing", 1),
            Section::Patterns => ("patterns", 1),
            Section::Steering => ("steering", 1),
            Section::Services => ("services", 1),
            Section::Bgp => ("bgp", 1),
            Section::Advertising => ("advertising", 1),
            Section::BgpOptions => ("bgp-options", 1),
            Section::Standby => ("standby", 1),
            // Sections are decoded in the order of their names, and this one extends `standby`.
            Section::StandbyGuard => ("standby-guard", 1),
            Section::Bans => ("bans", 1),
            Section::Rejects => ("rejects", 1),
            Section::Unlogged => ("unlogged", 1),
            Section::Fallback => ("fallback", 1),
            Section::StandbyLimits => ("standby-limits", 1),
            Section::Outward => ("outward", 1),
            Section::StandbyConnections => ("standby-connections", 1),
            Section::Maintenance => ("maintenance", 1),
            Section::DefaultChecks => ("default-checks", 1),
        }
    }

    /// Returns `None` if the plan has nothing to put in this section.
    fn encode(self, plan: &NodePlan) -> Option<Vec<u8>> {
        match self {
            Section::FailsafeExceptions => {
                let disabled = &plan.failsafe.disabled;
                (!disabled.is_empty()).then(|| encode(&Exception::to_bits(disabled)))
            }
            Section::FailsafeRules => plan.failsafe.rules.as_ref().map(encode),
            Section::FailsafeScopes => {
                encode_non_default(plan.failsafe.ports.iter().map(|entry| &entry.scope))
            }
            Section::Sampling => (plan.sampling != NodeSampling::default()).then(|| encode(&plan.sampling)),
            Section::Balancing => encode_non_default(plan.balancers.parts.iter().map(|part| &part.settings)),
            Section::Steering => {
                let steering = &plan.filters.tables.steering;
                (!steering.is_empty()).then(|| encode(steering))
            }
            Section::Bans => {
                (!plan.filters.tables.bans.is_empty()).then(|| encode(&plan.filters.tables.bans))
            }
            Section::Rejects => {
                (!plan.filters.tables.rejects.is_empty()).then(|| encode(&plan.filters.tables.rejects))
            }
            Section::Unlogged => encode_non_default(plan.filters.parts.iter().map(|part| &part.unlogged)),
            Section::Standby => (!plan.standby.is_empty()).then(|| encode(&plan.standby)),
            Section::StandbyGuard => encode_non_default(plan.standby.iter().map(|standby| &standby.guard)),
            Section::StandbyLimits => encode_non_default(plan.standby.iter().map(|standby| &standby.limits)),
            Section::Outward => {
                encode_non_default(plan.filters.parts.iter().map(|part| &part.interfaces.outward))
            }
            Section::StandbyConnections => {
                encode_non_default(plan.standby.iter().map(|standby| &standby.connection_limits))
            }
            Section::Bgp => (!plan.bgp_peers.is_empty()).then(|| encode(&plan.bgp_peers)),
            Section::BgpOptions => encode_non_default(plan.bgp_peers.iter().map(|peer| &peer.options)),
            Section::Services => encode_non_default(plan.balancers.parts.iter().map(|part| &part.service)),
            Section::Advertising => {
                encode_non_default(plan.balancers.parts.iter().map(|part| &part.advertising))
            }
            Section::Fallback => encode_non_default(plan.balancers.parts.iter().map(|part| &part.fallback)),
            Section::Maintenance => {
                encode_non_default(plan.balancers.parts.iter().map(|part| &part.maintenance))
            }
            Section::DefaultChecks => {
                encode_non_default(plan.balancers.parts.iter().map(|part| &part.has_default_check))
            }
            Section::Patterns => {
                let programs = &plan.filters.tables.programs;
                (!programs.entries.is_empty()).then(|| encode(programs))
            }
        }
    }

    fn decode_into(self, plan: &mut NodePlan, bytes: &[u8]) -> Result<(), DecodeError> {
        match self {
            Section::FailsafeExceptions => plan.failsafe.disabled = Exception::from_bits(decode(bytes)?),
            Section::FailsafeRules => plan.failsafe.rules = Some(decode(bytes)?),
            Section::FailsafeScopes => {
                decode_non_default(bytes, &mut plan.failsafe.ports, |entry| &mut entry.scope)?
            }
            Section::Sampling => plan.sampling = decode(bytes)?,
            Section::Bans => plan.filters.tables.bans = decode(bytes)?,
            Section::Rejects => plan.filters.tables.rejects = decode(bytes)?,
            Section::Unlogged => {
                decode_non_default(bytes, &mut plan.filters.parts, |part| &mut part.unlogged)?
            }
            Section::Standby => plan.standby = decode(bytes)?,
            Section::StandbyGuard => {
                decode_non_default(bytes, &mut plan.standby, |standby| &mut standby.guard)?
            }
            Section::StandbyLimits => {
                decode_non_default(bytes, &mut plan.standby, |standby| &mut standby.limits)?
            }
            Section::Outward => {
                decode_non_default(bytes, &mut plan.filters.parts, |part| &mut part.interfaces.outward)?
            }
            Section::StandbyConnections => {
                decode_non_default(bytes, &mut plan.standby, |standby| &mut standby.connection_limits)?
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
            Section::Maintenance => {
                decode_non_default(bytes, &mut plan.balancers.parts, |part| &mut part.maintenance)?
            }
            Section::DefaultChecks => {
                decode_non_default(bytes, &mut plan.balancers.parts, |part| &mut part.has_default_check)?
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

/// `NAME/VERSION`.
impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, version) = self.id();
        write!(f, "{name}/{version}")
    }
}

/// Name, version and contents of each section, sorted.
pub(crate) type EncodedSections = Vec<(String, u32, Vec<u8>)>;

impl NodePlan {
    /// Returns the sections that this plan has contents for.
    pub fn sections(&self) -> Vec<Section> {
        Section::VARIANTS.iter().copied().filter(|section| section.encode(self).is_some()).collect()
    }

    pub(crate) fn encode_sections(&self) -> EncodedSections {
        let mut encoded = Vec::new();
        for section in Section::VARIANTS {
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
            let known = Section::VARIANTS.iter().find(|section| section.id() == (name.as_str(), *version));
            let unknown = || DecodeError::UnknownSection { name: name.clone(), version: *version };
            known.ok_or_else(unknown)?.decode_into(self, bytes)?;
        }
        // Read-back encodes the plan again, and must arrive at the same hash.
        if self.encode_sections() == *sections { Ok(()) } else { Err(DecodeError::NotCanonical) }
    }
}
