//! The ranges of one address family in a database.

use std::cmp::Reverse;

use ipnet::{IpSubnets, Ipv4Subnets, Ipv6Subnets};

/// Both ends belong to the span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub first: u128,
    pub last: u128,
    /// An index into the origins of the database.
    pub origin: u32,
}

impl Span {
    pub fn prefixes(self, is_ipv4: bool) -> IpSubnets {
        if is_ipv4 {
            Ipv4Subnets::new((self.first as u32).into(), (self.last as u32).into(), 0).into()
        } else {
            Ipv6Subnets::new(self.first.into(), self.last.into(), 0).into()
        }
    }
}

#[derive(Default, PartialEq, Eq)]
pub struct Spans {
    /// Sorted and disjoint.
    flat: Vec<Span>,
    /// Further origins of ranges that the file lists more than once, such as a prefix that two networks announce.
    twins: Vec<Span>,
}

impl Spans {
    /// Cuts each range around the ranges that begin inside it.
    pub fn new(mut rows: Vec<Span>) -> Spans {
        rows.sort_by_key(|row| (row.first, Reverse(row.last)));
        let mut spans = Spans::default();
        // The ranges that have begun and not ended, the innermost last.
        let mut open = Vec::<Span>::new();
        // The first address that has no span yet.
        let mut next = 0;
        for row in rows {
            if let Some(twin) = open.last()
                && twin.first == row.first
                && twin.last == row.last
            {
                if twin.origin != row.origin {
                    spans.twins.push(row);
                }
                continue;
            }
            while let Some(ended) = open.pop_if(|outer| outer.last < row.first) {
                append(&mut spans.flat, Span { first: next, ..ended });
                next = next.max(ended.last + 1);
            }
            if let Some(outer) = open.last()
                && next < row.first
            {
                append(&mut spans.flat, Span { first: next, last: row.first - 1, origin: outer.origin });
            }
            next = row.first;
            open.push(row);
        }
        for ended in open.into_iter().rev() {
            append(&mut spans.flat, Span { first: next, ..ended });
            let Some(after) = ended.last.checked_add(1) else { break };
            next = next.max(after);
        }
        spans.flat.shrink_to_fit();
        spans
    }

    pub fn at(&self, address: u128) -> Option<&Span> {
        let index = self.flat.partition_point(|span| span.last < address);
        self.flat.get(index).filter(|span| span.first <= address)
    }

    pub fn all_at(&self, address: u128) -> impl Iterator<Item = &Span> {
        let twins = self.twins.iter().filter(move |span| (span.first..=span.last).contains(&address));
        self.at(address).into_iter().chain(twins)
    }

    /// `is_selected` has one value for each origin. Adjacent spans are joined, and lose their origins.
    pub fn selected(&self, is_selected: &[bool]) -> Vec<Span> {
        let mut joined = Vec::new();
        for span in self.flat.iter().chain(&self.twins).filter(|span| is_selected[span.origin as usize]) {
            append(&mut joined, Span { origin: 0, ..*span });
        }
        joined
    }
}

/// Ignores an empty span, and joins one that continues the last span.
pub fn append(spans: &mut Vec<Span>, span: Span) {
    if span.first > span.last {
        return;
    }
    match spans.last_mut() {
        Some(previous)
            if previous.origin == span.origin && previous.last.checked_add(1) == Some(span.first) =>
        {
            previous.last = span.last;
        }
        _ => spans.push(span),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_range_decides_for_every_arrangement_of_three() {
        for base in [0, u128::MAX - 4] {
            let ranges: Vec<_> =
                (0..5).flat_map(|first| (first..5).map(move |last| (base + first, base + last))).collect();
            for number in 0..ranges.len().pow(3) {
                let row = |origin: u32| {
                    let (first, last) = ranges[number / ranges.len().pow(origin) % ranges.len()];
                    Span { first, last, origin }
                };
                let rows = vec![row(0), row(1), row(2)];
                let spans = Spans::new(rows.clone());
                for address in base..=base + 4 {
                    let covering = rows.iter().filter(|row| (row.first..=row.last).contains(&address));
                    let expected =
                        covering.min_by_key(|row| (Reverse(row.first), row.last)).map(|row| row.origin);
                    assert_eq!(spans.at(address).map(|span| span.origin), expected, "{address} in {rows:?}");
                }
            }
        }
    }
}
