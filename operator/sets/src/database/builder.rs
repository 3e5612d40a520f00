//! Collects the ranges of a database within its limits.

use std::collections::HashMap;
use std::net::IpAddr;

use sluice_policy::Origin;

use super::Database;
use super::span::{Span, Spans, append};
use crate::error::ListError;

pub const MAX_DATABASE_RANGES: usize = 5_000_000;
/// The most distinct combinations of a country, an AS number and its name.
pub const MAX_DATABASE_ORIGINS: usize = 500_000;

#[derive(Default)]
pub struct Builder {
    v4: Vec<Span>,
    v6: Vec<Span>,
    indexes: HashMap<Origin, u32>,
    origins: Vec<(Origin, u64)>,
    are_disjoint: bool,
}

impl Builder {
    /// For ranges that never overlap. Neighbours with one origin then count as one range.
    pub fn disjoint() -> Builder {
        Builder { are_disjoint: true, ..Builder::default() }
    }

    /// Registers the origin if it is new. Returns its index, which [`Builder::add`] takes.
    pub fn intern(&mut self, origin: Origin) -> Result<u32, ListError> {
        if let Some(index) = self.indexes.get(&origin) {
            return Ok(*index);
        }
        if self.origins.len() == MAX_DATABASE_ORIGINS {
            return Err(ListError::LargeDatabase(MAX_DATABASE_ORIGINS, "pairs of a country and an AS"));
        }
        let index = self.origins.len() as u32;
        self.indexes.insert(origin.clone(), index);
        self.origins.push((origin, 0));
        Ok(index)
    }

    /// Takes two ascending addresses of one family. Databases list IPv4 as `::ffff:192.0.2.0` too, so such a range counts as IPv4.
    pub fn add(&mut self, (first, last): (IpAddr, IpAddr), origin: u32) -> Result<(), ListError> {
        let v6_bits = |address| match address {
            IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
            IpAddr::V6(address) => address.to_bits(),
        };
        let (spans, first, last) = match (first.to_canonical(), last.to_canonical()) {
            (IpAddr::V4(first), IpAddr::V4(last)) => {
                (&mut self.v4, u128::from(first.to_bits()), u128::from(last.to_bits()))
            }
            _ => (&mut self.v6, v6_bits(first), v6_bits(last)),
        };
        let span = Span { first, last, origin };
        if self.are_disjoint {
            append(spans, span);
        } else {
            spans.push(span);
        }

        let (_, entries) = &mut self.origins[origin as usize];
        *entries += 1;
        if self.v4.len() + self.v6.len() > MAX_DATABASE_RANGES {
            return Err(ListError::LargeDatabase(MAX_DATABASE_RANGES, "ranges"));
        }
        Ok(())
    }

    pub fn finish(self) -> Database {
        let Builder { v4, v6, origins, .. } = self;
        Database {
            v4: Spans::new(v4),
            v6: Spans::new(v6),
            countries: origins.iter().filter_map(|(origin, _)| origin.country.clone()).collect(),
            asns: origins.iter().filter_map(|(origin, _)| origin.asn).collect(),
            origins,
        }
    }
}
