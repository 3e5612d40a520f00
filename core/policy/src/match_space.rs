//! The normal form of a match: the set of packets that it accepts.
//!
//! There are five [kinds of packets](PacketKind). Within one kind, a match is a [`Product`] with one set of numbers for each
//! [`Field`]. Dependencies between fields narrow these sets: a match on TCP flags accepts only the protocol TCP. If one product
//! covers another, it therefore accepts all of the other's packets.
//!
//! [`Match`] is the stored form. The reference interpreter must not use this module, because it is the oracle for its users.

mod accepted;
mod field;
mod packet_kind;
mod product;
mod tokens;
pub mod value;

pub use field::{Field, Header};
pub use packet_kind::PacketKind;
pub use product::Product;

use crate::filter::{LaterFragments, Match};

/// A set of packets. The default is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MatchSpace([Option<Product>; PacketKind::ALL.len()]);

impl MatchSpace {
    /// Returns the packets that a rule matches if its address sets hold every address.
    pub fn at_most(matches: &Match, later_fragments: LaterFragments) -> MatchSpace {
        MatchSpace::from_fn(|kind| Product::at_most(matches, later_fragments, kind))
    }

    /// Returns the packets that a rule matches even if its address sets are empty.
    pub fn at_least(matches: &Match, later_fragments: LaterFragments) -> MatchSpace {
        MatchSpace::from_fn(|kind| Product::at_least(matches, later_fragments, kind))
    }

    pub fn everything() -> MatchSpace {
        MatchSpace::from_fn(|kind| Some(Product::everything(kind)))
    }

    /// Returns the packets of one kind, or `None` if there are none.
    pub fn part(&self, kind: PacketKind) -> Option<&Product> {
        self.0[kind as usize].as_ref()
    }

    /// Yields each kind of which the set has packets.
    pub fn parts(&self) -> impl Iterator<Item = (PacketKind, &Product)> {
        PacketKind::ALL.into_iter().filter_map(|kind| Some((kind, self.part(kind)?)))
    }

    /// Removes the packets of all other kinds.
    #[must_use]
    pub fn restricted_to(mut self, kinds: &[PacketKind]) -> MatchSpace {
        for kind in PacketKind::ALL {
            if !kinds.contains(&kind) {
                self.0[kind as usize] = None;
            }
        }
        self
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    /// Whether `other` is a subset.
    pub fn covers(&self, other: &MatchSpace) -> bool {
        other.parts().all(|(kind, inner)| self.part(kind).is_some_and(|outer| outer.covers(inner)))
    }

    /// Whether some packet may be in both sets.
    pub fn meets(&self, other: &MatchSpace) -> bool {
        self.parts().any(|(kind, left)| other.part(kind).is_some_and(|right| left.meets(right)))
    }

    /// Returns the packets that are in both sets, assuming that different patterns never match the same packet.
    #[must_use]
    pub fn intersection(&self, other: &MatchSpace) -> MatchSpace {
        MatchSpace::from_fn(|kind| self.part(kind)?.intersection(other.part(kind)?))
    }

    /// Returns at least the packets that are in both sets. It allows for different patterns that match the same packet.
    #[must_use]
    pub fn overlap(&self, other: &MatchSpace) -> MatchSpace {
        MatchSpace::from_fn(|kind| self.part(kind)?.overlap(other.part(kind)?))
    }

    fn from_fn(part: impl Fn(PacketKind) -> Option<Product>) -> MatchSpace {
        MatchSpace(PacketKind::ALL.map(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{IpOption, PortRange, PrefixSet, Ranges};

    fn kinds(space: &MatchSpace) -> Vec<PacketKind> {
        space.parts().map(|(kind, _)| kind).collect()
    }

    #[test]
    fn fields_and_kinds_are_listed_in_the_order_of_their_indices() {
        assert!(Field::ALL.into_iter().enumerate().all(|(index, field)| field as usize == index));
        assert!(PacketKind::ALL.into_iter().enumerate().all(|(index, kind)| kind as usize == index));
    }

    #[test]
    fn an_empty_match_accepts_every_packet() {
        assert_eq!(
            MatchSpace::at_least(&Match::default(), LaterFragments::NoMatch),
            MatchSpace::everything()
        );
    }

    #[test]
    fn a_field_excludes_the_packets_without_its_header() {
        let options = Match { ip_options: vec![IpOption::Any], ..Match::default() };
        let space = MatchSpace::at_most(&options, LaterFragments::NoMatch);
        assert_eq!(kinds(&space), [PacketKind::V4, PacketKind::LaterV4]);
    }

    #[test]
    fn ports_imply_their_protocols_and_follow_the_later_fragments_setting() {
        let dns = Match { destination_ports: vec![PortRange { first: 53, last: 53 }], ..Match::default() };
        let whole = MatchSpace::at_most(&dns, LaterFragments::NoMatch);
        assert_eq!(kinds(&whole), [PacketKind::V4, PacketKind::V6]);
        assert_eq!(
            whole.part(PacketKind::V4).unwrap()[Field::Protocol],
            Ranges::numbers([6, 17, 33, 132, 136])
        );
        assert!(MatchSpace::at_most(&dns, LaterFragments::MatchL3).part(PacketKind::LaterV4).is_some());
    }

    #[test]
    fn an_address_set_may_hold_everything_or_nothing() {
        let sources = Some(PrefixSet { sets: vec!["scanners".to_owned()], ..PrefixSet::default() });
        let matches = Match { sources, ..Match::default() };
        assert_eq!(kinds(&MatchSpace::at_most(&matches, LaterFragments::NoMatch)).len(), 4);
        assert!(MatchSpace::at_least(&matches, LaterFragments::NoMatch).is_empty());
    }
}
