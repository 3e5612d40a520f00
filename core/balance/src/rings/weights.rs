//! Converts backend weights to slot counts.

/// Returns counts that add up to `slots`. Each is `slots * weight / sum`, rounded up or down. Rounding
/// favours the previous count, so that remainders do not move slots. Without previous counts (`u64::MAX`),
/// the largest remainders round up.
pub fn shares(weights: &[u64], previous: &[u64], slots: u64) -> Vec<u64> {
    let sum: u64 = weights.iter().sum();
    if sum == 0 {
        return vec![0; weights.len()];
    }
    let mut shares: Vec<Share> = weights
        .iter()
        .zip(previous)
        .map(|(weight, previous)| Share::new(slots * weight, sum, *previous))
        .collect();
    balance(&mut shares, slots);
    shares.into_iter().map(|share| share.count).collect()
}

struct Share {
    floor: u64,
    /// The fractional part of the exact share, in units of 1 / sum of weights.
    remainder: u64,
    count: u64,
}

impl Share {
    fn new(dividend: u64, sum: u64, previous: u64) -> Share {
        let (floor, remainder) = (dividend / sum, dividend % sum);
        Share { floor, remainder, count: previous.clamp(floor, floor + u64::from(remainder > 0)) }
    }

    fn may_grow(&self) -> bool {
        self.remainder > 0 && self.count == self.floor
    }

    fn may_shrink(&self) -> bool {
        self.count > self.floor
    }
}

/// Adjusts the counts to add up to `slots`. This always succeeds, because the remainders add up to a whole
/// number of slots.
fn balance(shares: &mut [Share], slots: u64) {
    let mut order: Vec<usize> = (0..shares.len()).collect();
    order.sort_by_key(|&i| (std::cmp::Reverse(shares[i].remainder), i));
    let mut count: u64 = shares.iter().map(|share| share.count).sum();
    for &i in &order {
        if count < slots && shares[i].may_grow() {
            shares[i].count += 1;
            count += 1;
        }
    }
    for &i in order.iter().rev() {
        if count > slots && shares[i].may_shrink() {
            shares[i].count -= 1;
            count -= 1;
        }
    }
    debug_assert_eq!(count, slots);
}
