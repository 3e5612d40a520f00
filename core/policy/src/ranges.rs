//! Sets of numbers, stored as ranges.

use ipnet::{Ipv4Net, Ipv6Net};

/// Inclusive ranges in ascending order. They neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ranges(Vec<(u128, u128)>);

impl Ranges {
    /// Takes the first and last number of each range, in any order.
    pub fn of(ranges: impl IntoIterator<Item = (u128, u128)>) -> Ranges {
        let mut ranges: Vec<_> = ranges.into_iter().collect();
        ranges.sort_unstable();
        ranges.dedup_by(|(first, last), (_, previous_last)| {
            let joins_previous = *first <= previous_last.saturating_add(1);
            if joins_previous {
                *previous_last = (*previous_last).max(*last);
            }
            joins_previous
        });
        Ranges(ranges)
    }

    pub fn between(first: u128, last: u128) -> Ranges {
        Ranges(vec![(first, last)])
    }

    pub fn single(number: u128) -> Ranges {
        Ranges::between(number, number)
    }

    pub fn numbers(numbers: impl IntoIterator<Item = u128>) -> Ranges {
        Ranges::of(numbers.into_iter().map(|number| (number, number)))
    }

    /// Returns the first and last address of a prefix.
    pub fn span_of_v4(prefix: &Ipv4Net) -> (u128, u128) {
        (prefix.network().to_bits().into(), prefix.broadcast().to_bits().into())
    }

    /// Returns the first and last address of a prefix.
    pub fn span_of_v6(prefix: &Ipv6Net) -> (u128, u128) {
        (prefix.network().to_bits(), prefix.broadcast().to_bits())
    }

    /// Returns the first and last number of each range.
    pub fn spans(&self) -> &[(u128, u128)] {
        &self.0
    }

    /// Yields every number in ascending order.
    pub fn values(&self) -> impl Iterator<Item = u128> {
        self.0.iter().flat_map(|&(first, last)| first..=last)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, number: u128) -> bool {
        self.has_any_between(number, number)
    }

    /// Whether `other` is a subset.
    pub fn covers(&self, other: &Ranges) -> bool {
        let mut candidates = self.0.iter().peekable();
        for &(first, last) in &other.0 {
            while candidates.peek().is_some_and(|(_, end)| *end < first) {
                candidates.next();
            }
            let is_covered = candidates.peek().is_some_and(|(start, end)| *start <= first && last <= *end);
            if !is_covered {
                return false;
            }
        }
        true
    }

    /// Whether the sets have a number in common.
    pub fn meets(&self, other: &Ranges) -> bool {
        other.0.iter().any(|&(first, last)| self.has_any_between(first, last))
    }

    #[must_use]
    pub fn intersection(&self, other: &Ranges) -> Ranges {
        let mut left = self.spans();
        let mut right = other.spans();
        let mut common = Vec::new();
        while let Some(&(left_first, left_last)) = left.first()
            && let Some(&(right_first, right_last)) = right.first()
        {
            let first = left_first.max(right_first);
            let last = left_last.min(right_last);
            if first <= last {
                common.push((first, last));
            }
            if left_last < right_last {
                left = &left[1..];
            } else {
                right = &right[1..];
            }
        }
        Ranges(common)
    }

    #[must_use]
    pub fn union(&self, other: &Ranges) -> Ranges {
        Ranges::of(self.0.iter().chain(&other.0).copied())
    }

    #[must_use]
    pub fn without(&self, holes: &Ranges) -> Ranges {
        let mut remaining = Vec::new();
        'ranges: for &(mut first, last) in &self.0 {
            for &(hole_first, hole_last) in holes.spans_from(first) {
                if hole_first > last {
                    break;
                }
                if hole_first > first {
                    remaining.push((first, hole_first - 1));
                }
                if hole_last >= last {
                    continue 'ranges;
                }
                first = hole_last + 1;
            }
            remaining.push((first, last));
        }
        Ranges(remaining)
    }

    fn has_any_between(&self, first: u128, last: u128) -> bool {
        self.spans_from(first).first().is_some_and(|(start, _)| *start <= last)
    }

    /// Skips the ranges that end before `number`.
    fn spans_from(&self, number: u128) -> &[(u128, u128)] {
        let skipped = self.0.partition_point(|(_, last)| *last < number);
        &self.0[skipped..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests every pair of sets of eight numbers.
    #[test]
    fn set_operations_agree_with_bit_masks() {
        let set = |mask: u32| Ranges::numbers((0..8).filter(|bit| mask & 1 << bit != 0));
        for a in 0..256 {
            for b in 0..256 {
                let left = set(a);
                let right = set(b);
                assert_eq!(left.covers(&right), a & b == b, "{left:?} covers {right:?}");
                assert_eq!(left.meets(&right), a & b != 0, "{left:?} meets {right:?}");
                assert_eq!(left.intersection(&right), set(a & b), "{left:?} and {right:?}");
                assert_eq!(left.union(&right), set(a | b), "{left:?} or {right:?}");
                assert_eq!(left.without(&right), set(a & !b), "{left:?} without {right:?}");
            }
        }
    }

    #[test]
    fn the_last_number_has_no_successor() {
        let all = Ranges::between(0, u128::MAX);
        let last = Ranges::between(u128::MAX, u128::MAX);
        assert_eq!(all.without(&last), Ranges::between(0, u128::MAX - 1));
        assert_eq!(all.without(&last).union(&last), all);
        assert!(all.without(&all).is_empty());
    }
}
