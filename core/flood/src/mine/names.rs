//! A set of DNS names: arbitrary labels in front of a fixed zone.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sluice_policy::pattern::{DnsLabel, DnsName};

use crate::mine::packet::Question;

/// The shortest and the longest length of a label.
pub(crate) type Lengths = (u8, u8);

pub(crate) const ANY_LENGTH: Lengths = (1, DnsLabel::MAX_LENGTH);

/// The most names that a set leaves out.
pub(crate) const MAX_EXCEPTIONS: usize = 32;

/// A name matches if it has one of the depths, and the label next to the zone has one of the lengths.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Names {
    /// From the left, in lower case.
    pub zone: Vec<Vec<u8>>,
    /// The numbers of labels in front of the zone. Empty means one or more.
    pub depths: Vec<usize>,
    pub lengths: Vec<Lengths>,
    /// Names that exist, and so do not match.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub except: BTreeSet<Name>,
}

/// The labels of a whole name, from the left and in lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Name(Vec<Vec<u8>>);

impl Name {
    pub(crate) fn of(question: &Question) -> Name {
        Name(question.labels().map(|(_, label)| label.to_vec()).collect())
    }

    fn is_asked(&self, question: &Question) -> bool {
        question.labels().map(|(_, label)| label).eq(self.0.iter().map(Vec::as_slice))
    }

    /// Returns the name in the form of a `dns` match.
    pub(crate) fn pattern(&self) -> DnsName {
        DnsName {
            any_prefix: false,
            labels: self.0.iter().map(|label| literal(label)).collect(),
            any_suffix: false,
        }
    }
}

fn literal(label: &[u8]) -> DnsLabel {
    DnsLabel::Bytes(label.iter().copied().map(Some).collect())
}

impl Names {
    pub fn exactly(labels: &[&[u8]]) -> Names {
        Names {
            zone: labels.iter().map(|label| label.to_vec()).collect(),
            depths: vec![0],
            lengths: vec![ANY_LENGTH],
            except: BTreeSet::new(),
        }
    }

    /// Returns the set's only name in the format of a DNS message, or `None` if the set has wildcards.
    pub fn on_the_wire(&self) -> Option<Vec<u8>> {
        let is_single_name = self.depths == [0];
        if !is_single_name {
            return None;
        }
        let mut bytes = Vec::new();
        for label in &self.zone {
            bytes.push(label.len() as u8);
            bytes.extend_from_slice(label);
        }
        bytes.push(0);
        Some(bytes)
    }

    pub fn matches(&self, question: &Question) -> bool {
        let depth = question.labels().count().checked_sub(self.zone.len());
        question.is_whole()
            && depth.is_some_and(|depth| self.fits_at(question, depth))
            && !self.except.iter().any(|name| name.is_asked(question))
    }

    /// Like [`Names::matches`], but also true if the question is truncated and its missing part could make it match.
    pub fn may_match(&self, question: &Question) -> bool {
        if question.is_whole() {
            return self.matches(question);
        }
        self.depths.is_empty() || self.depths.iter().any(|depth| self.fits_at(question, *depth))
    }

    /// True if the captured labels agree with a name that has `depth` labels in front of the zone.
    fn fits_at(&self, question: &Question, depth: usize) -> bool {
        let allows_depth = if self.depths.is_empty() { depth > 0 } else { self.depths.contains(&depth) };
        if !allows_depth {
            return false;
        }
        question.labels().enumerate().all(|(position, (length, captured))| {
            if position >= depth {
                let zone_label = self.zone.get(position - depth);
                return zone_label
                    .is_some_and(|label| label.len() == usize::from(length) && label.starts_with(captured));
            }
            let is_next_to_zone = position + 1 == depth;
            !is_next_to_zone || self.allows_length(length)
        })
    }

    fn allows_length(&self, length: u8) -> bool {
        self.lengths.iter().any(|(min, max)| (*min..=*max).contains(&length))
    }

    /// Returns the same set as the names of a `dns` match, without its exceptions.
    pub fn patterns(&self) -> Vec<DnsName> {
        let name = |any_prefix: bool, front: Vec<DnsLabel>| {
            let zone = self.zone.iter().map(|label| literal(label));
            DnsName { any_prefix, labels: front.into_iter().chain(zone).collect(), any_suffix: false }
        };
        let mut names = Vec::new();
        for &lengths in &self.lengths {
            let front = |depth| wildcards(depth, lengths);
            match &self.depths[..] {
                [] if lengths == ANY_LENGTH => names.push(name(true, Vec::new())),
                [] => names.extend([name(false, front(1)), name(true, front(1))]),
                depths => names.extend(depths.iter().map(|depth| name(false, front(*depth)))),
            }
        }
        names
    }
}

/// Returns `depth` arbitrary labels, of which the last has one of these lengths.
fn wildcards(depth: usize, (min, max): Lengths) -> Vec<DnsLabel> {
    let mut labels = vec![DnsLabel::ANY; depth];
    if let Some(last) = labels.last_mut() {
        *last = DnsLabel::Any { min, max };
    }
    labels
}
