//! A backend's record of the clients that it has served at the ports that [follow their clients](crate::role::FOLLOWS_CLIENTS).
//!
//! An entry has the high half of the client's ring hash, and below it a deadline in the ticks of [`strays`](crate::strays).

use crate::strays::TCP_LIFETIME;

/// The table holds 131,072 clients, which is twice as many as kube-proxy remembers for a pod.
pub const GROUPS: u32 = 1 << 15;
const FINGERPRINT: u64 = 0xffff_ffff << 32;

pub type Group = [u64; 4];

/// Returns the position of a client's group.
#[inline(always)]
pub const fn position(hash: u64) -> u32 {
    hash as u32 % GROUPS
}

#[inline(always)]
pub fn has(group: &Group, hash: u64, now: u32) -> bool {
    group.iter().any(|entry| (entry ^ hash) & FINGERPRINT == 0 && *entry as u32 > now)
}

/// Renews the client's entry, or else replaces the one that expires first.
#[inline(always)]
pub fn renew(group: &mut Group, hash: u64, now: u32) {
    let renewed = hash & FINGERPRINT | (now + TCP_LIFETIME) as u64;
    let retention =
        |entry: &&mut u64| if (**entry ^ hash) & FINGERPRINT == 0 { 0 } else { **entry as u32 + 1 };
    // One write per second keeps the cache line shared.
    if let Some(entry) = group.iter_mut().min_by_key(retention)
        && *entry != renewed
    {
        *entry = renewed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_group_forgets_the_client_that_has_been_idle_longest() {
        let mut group = Group::default();
        for (now, client) in (1..).zip([1, 2, 3, 4, 1, 1, 5]) {
            renew(&mut group, client << 32, now);
        }
        assert_eq!(
            [1, 2, 3, 4, 5].map(|client| has(&group, client << 32, 10)),
            [true, false, true, true, true]
        );
        assert!(!has(&group, 5 << 32, 7 + TCP_LIFETIME));
    }
}
