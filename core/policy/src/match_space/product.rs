//! The packets of one kind that a match accepts.

use std::borrow::Cow;
use std::ops::{Index, IndexMut};
use std::sync::LazyLock;

use sluice_plan::protocol::{ICMP, ICMPV6, TCP, UDP};

use super::field::{Field, Header};
use super::packet_kind::PacketKind;
use super::{accepted, value};
use crate::filter::{LaterFragments, Match, TcpFlags};
use crate::ranges::Ranges;

/// One set of values for each field. A packet belongs to the product if each of its fields has a value from that set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Product([Cow<'static, Ranges>; Field::ALL.len()]);

/// By kind of packet, all values of each field. A match restricts few fields, and borrows the others from here.
static ALL_VALUES: LazyLock<[[Ranges; Field::ALL.len()]; PacketKind::ALL.len()]> =
    LazyLock::new(|| PacketKind::ALL.map(|kind| Field::ALL.map(|field| field.values(kind))));

impl Index<Field> for Product {
    type Output = Ranges;

    fn index(&self, field: Field) -> &Ranges {
        &self.0[field as usize]
    }
}

impl IndexMut<Field> for Product {
    fn index_mut(&mut self, field: Field) -> &mut Ranges {
        self.0[field as usize].to_mut()
    }
}

impl Product {
    /// Whether `other` is a subset.
    pub fn covers(&self, other: &Product) -> bool {
        self.0.iter().zip(&other.0).all(|(outer, inner)| outer.covers(inner))
    }

    /// Like [`Product::covers`], but does not compare the `ignored` fields.
    pub fn covers_except(&self, other: &Product, ignored: &[Field]) -> bool {
        Field::ALL.into_iter().all(|field| ignored.contains(&field) || self[field].covers(&other[field]))
    }

    /// Whether some packet may be in both.
    pub fn meets(&self, other: &Product) -> bool {
        Field::ALL.into_iter().all(|field| field.holds_tokens() || self[field].meets(&other[field]))
    }

    pub(super) fn everything(kind: PacketKind) -> Product {
        Product(ALL_VALUES[kind as usize].each_ref().map(Cow::Borrowed))
    }

    pub(super) fn at_most(
        matches: &Match,
        later_fragments: LaterFragments,
        kind: PacketKind,
    ) -> Option<Product> {
        let rejects_fragment = kind.is_later_fragment() && later_fragments == LaterFragments::NoMatch;
        if matches.has_layer4_fields() && (kind == PacketKind::NoIp || rejects_fragment) {
            return None;
        }

        let mut product = Product::everything(kind);
        for field in Field::restricted_by(matches) {
            if let Header::Transport(protocols) = field.header() {
                product.narrow_protocols(protocols, kind);
                // A later fragment lacks the field, and the rule accepts that.
                if kind.is_later_fragment() {
                    continue;
                }
            }
            if !field.header().is_in(kind) {
                return None;
            }
            product.narrow(field, &field.accepted(matches, kind)?);
        }
        product.narrow_for_icmp(matches, kind);
        product.narrow_for_patterns(matches, kind);
        product.unless_empty()
    }

    pub(super) fn at_least(
        matches: &Match,
        later_fragments: LaterFragments,
        kind: PacketKind,
    ) -> Option<Product> {
        let mut product = Product::at_most(matches, later_fragments, kind)?;
        for (field, addresses) in
            [(Field::Source, &matches.sources), (Field::Destination, &matches.destinations)]
        {
            if let Some(addresses) = addresses
                && !addresses.sets.is_empty()
            {
                product.narrow(field, &accepted::certain_addresses(addresses, kind));
            }
        }
        product.unless_empty()
    }

    pub(super) fn intersection(&self, other: &Product) -> Option<Product> {
        Product(Field::ALL.map(|field| Cow::Owned(self[field].intersection(&other[field])))).unless_empty()
    }

    /// Like [`Product::intersection`], but keeps the tokens of `self` unless those of `other` are a subset.
    pub(super) fn overlap(&self, other: &Product) -> Option<Product> {
        let common = |field: Field| {
            if field.holds_tokens() && !self[field].covers(&other[field]) {
                self.0[field as usize].clone()
            } else {
                Cow::Owned(self[field].intersection(&other[field]))
            }
        };
        Product(Field::ALL.map(common)).unless_empty()
    }

    fn unless_empty(self) -> Option<Product> {
        if self.0.iter().any(|values| values.is_empty()) { None } else { Some(self) }
    }

    fn narrow(&mut self, field: Field, values: &Ranges) {
        self.0[field as usize] = Cow::Owned(self[field].intersection(values));
    }

    /// A later fragment with an unknown protocol may belong to any of the protocols.
    fn narrow_protocols(&mut self, protocols: &[u8], kind: PacketKind) {
        let mut possible = accepted::numbers(protocols);
        if kind.is_later_fragment() {
            possible = possible.union(&Ranges::single(value::UNKNOWN_PROTOCOL));
        }
        self.narrow(Field::Protocol, &possible);
    }

    /// Each IP family has its own ICMP protocol.
    fn narrow_for_icmp(&mut self, matches: &Match, kind: PacketKind) {
        let Some(messages) = Field::Icmp.accepted(matches, kind) else { return };
        if messages.is_empty() {
            // The rule lists only messages of the other family, so it does not accept this family's later fragments either.
            self[Field::Icmp] = messages;
            return;
        }
        let protocol = if kind.is_v4() { ICMP } else { ICMPV6 };
        self.narrow_protocols(&[protocol], kind);
        if !kind.is_later_fragment() {
            // A tiny first fragment can have ports and TCP flags, but no ICMP message.
            self.narrow(Field::Fragment, &Ranges::between(value::WHOLE, value::FIRST));
        }
    }

    /// Unlike the other transport fields, `dns` and `p0f` accept no later fragment with an unknown protocol.
    fn narrow_for_patterns(&mut self, matches: &Match, kind: PacketKind) {
        if matches.patterns.dns.is_some() {
            self.narrow(Field::Protocol, &Ranges::single(UDP.into()));
        }
        if !matches.patterns.p0f.is_empty() {
            self.narrow(Field::Protocol, &Ranges::single(TCP.into()));
            if !kind.is_later_fragment() {
                self.narrow(Field::TcpFlags, &accepted::tcp_flags(TcpFlags::OF_P0F));
            }
        }
    }
}
