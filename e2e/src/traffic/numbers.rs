//! Tracks the sequence numbers received from one sender.

use std::collections::BTreeSet;

use anyhow::ensure;

/// So many that are missing may come yet: a burst may overtake another on its way, and frames others where a program comes to an
/// interface or leaves it.
const AWAITED: usize = 4_096;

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
    /// It came before, or so late that it may have.
    pub fn take(&mut self, number: u64) -> anyhow::Result<()> {
        if number < self.next {
            ensure!(
                self.missing.remove(&number),
                "datagram {number} came twice, or long after {}",
                self.next
            );
            return Ok(());
        }
        let first = self.next.max(number.saturating_sub(AWAITED as u64));
        self.missing.extend(first..number);
        while self.missing.len() > AWAITED {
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
    fn each_counts_once_in_any_order() {
        let mut numbers = Numbers::from(10);
        for number in [10, 14, 12, 11, 15, 13] {
            numbers.take(number).unwrap();
        }
        assert!(numbers.take(12).is_err() && numbers.take(15).is_err() && numbers.take(9).is_err());
        numbers.take(u64::from(u32::MAX)).unwrap();
        assert_eq!(numbers.missing.len(), AWAITED);
        numbers.take(u64::from(u32::MAX) - 1).unwrap();
        assert!(numbers.take(16).is_err(), "too late");
    }
}
