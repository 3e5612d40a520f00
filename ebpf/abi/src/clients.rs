//! A backend's record of the clients that it has served at the ports that [follow their clients](crate::role::FOLLOWS_CLIENTS).
//!
//! An entry has a deadline in the ticks of [`strays`](crate::strays), and below it the high half of the client's ring hash.

use crate::strays::TCP_LIFETIME;

/// The table holds 131,072 clients, which is twice as many as kube-proxy remembers for a pod.
pub const GROUPS: u32 = 1 << 15;

pub type Group = [u64; 4];

/// Returns the position of a client's group.
#[inline(always)]
pub const fn position(hash: u64) -> u32 {
    hash as u32 % GROUPS
}

/// Returns the client's entry, or else the one that expires first.
#[inline(always)]
pub fn entry(group: &mut Group, hash: u64) -> &mut u64 {
    let [first, others @ ..] = group;
    let mut chosen = first;
    for other in others {
        if !is_of(*chosen, hash) && (is_of(*other, hash) || *other < *chosen) {
            chosen = other;
        }
    }
    chosen
}

/// Whether the entry records this client.
#[inline(always)]
pub fn has(entry: u64, hash: u64, now: u32) -> bool {
    is_of(entry, hash) && entry >> 32 > now.into()
}

#[inline(always)]
pub fn renew(entry: &mut u64, hash: u64, now: u32) {
    let renewed = u64::from(now + TCP_LIFETIME) << 32 | hash >> 32;
    // One write per second keeps the cache line shared.
    if *entry != renewed {
        *entry = renewed;
    }
}

#[inline(always)]
fn is_of(entry: u64, hash: u64) -> bool {
    entry & 0xffff_ffff == hash >> 32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_group_forgets_the_client_that_has_been_idle_longest() {
        let mut group = Group::default();
        for (now, client) in (1..).zip([1, 2, 3, 4, 1, 1, 5]) {
            renew(entry(&mut group, client << 32), client << 32, now);
        }
        let mut is_known = |client: u64, now| has(*entry(&mut group, client << 32), client << 32, now);
        assert_eq!([1, 2, 3, 4, 5].map(|client| is_known(client, 10)), [true, false, true, true, true]);
        assert!(!is_known(5, 7 + TCP_LIFETIME));
    }
}
