//! Converts backend weights to slot counts.

use std::cmp::Reverse;

/// Returns counts that add up to `slots`. Each is `slots * weight / sum`, rounded up or down. Rounding
/// favours the previous count, so that remainders do not move slots. Without previous counts (`u64::MAX`),
/// the largest remainders round up.
pub fn shares(weights: &[u64], previous: &[u64], slots: u64) -> Vec<u64> {
    let sum = weights.iter().sum::<u64>().max(1);
    let floor = |i: usize| slots * weights[i] / sum;
    let ceiling = |i: usize| (slots * weights[i]).div_ceil(sum);
    let mut order = Vec::from_iter(0..weights.len());
    let mut counts = Vec::from_iter(order.iter().map(|&i| previous[i].clamp(floor(i), ceiling(i))));
    let mut total: u64 = counts.iter().sum();
    order.sort_by_key(|&i| Reverse(slots * weights[i] % sum));
    // The remainders add up to a whole number of slots, so one of these loops reaches the total.
    for &i in &order {
        if total < slots && counts[i] < ceiling(i) {
            counts[i] += 1;
            total += 1;
        }
    }
    for &i in order.iter().rev() {
        if total > slots && counts[i] > floor(i) {
            counts[i] -= 1;
            total -= 1;
        }
    }
    counts
}
