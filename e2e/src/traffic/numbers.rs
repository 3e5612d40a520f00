//! Tracks the sequence numbers received from one sender.

use std::collections::BTreeSet;

use anyhow::ensure;

/// The maximum number of missing datagrams that may still arrive. Bursts can overtake each other, and attaching or detaching a
/// program can reorder frames.
const MAX_MISSING: usize = 4_096;

#[derive(Debug, Default)]
pub struct Numbers {
    next: u64,
    missing: BTreeSet<u64>,
}

impl Numbers {
    pub fn from(next: u64) -> Numbers {
        Numbers { next, missing: BTreeSet::new() }
    }

    /// # Errors
    /// The number is a duplicate, or too late to be distinguished from one.
    pub fn take(&mut self, number: u64) -> anyhow::Result<()> {
        if number < self.next {
            ensure!(
                self.missing.remove(&number),
                "datagram {number} came twice, or long after {}",
                self.next
            );
            return Ok(());
        }
        let first = self.next.max(number.saturating_sub(MAX_MISSING as u64));
        self.missing.extend(first..number);
        while self.missing.len() > MAX_MISSING {
            self.missing.pop_first();
        }
        self.next = number + 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reordering_is_accepted_and_duplicates_are_rejected() {
        let mut numbers = Numbers::from(10);
        for number in [10, 14, 12, 11, 15, 13] {
            numbers.take(number).unwrap();
        }
        assert!(numbers.take(12).is_err() && numbers.take(15).is_err() && numbers.take(9).is_err());
        numbers.take(u64::from(u32::MAX)).unwrap();
        assert_eq!(numbers.missing.len(), MAX_MISSING);
        numbers.take(u64::from(u32::MAX) - 1).unwrap();
        assert!(numbers.take(16).is_err(), "too late");
    }
}
