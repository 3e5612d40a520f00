//! Gives each backend its weighted share of a ring, and moves as few slots as possible.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::drains::{Drain, MAX_PREVIOUS};
use super::hash;
use super::ring::Ring;
use super::weights::shares;

/// A backend and its weight. A backend with weight 0 gets no slots.
pub type Weighted = (IpAddr, u16);

/// A weight or a slot count for each backend.
type Counts = BTreeMap<IpAddr, u64>;
/// The slots of each backend.
type Held = BTreeMap<IpAddr, Vec<usize>>;

/// Rebalances the `previous` ring. Each backend gets its weighted share, with an error below one slot. A slot
/// moves only if its backend has left or exceeds its share. `backends` includes the `unhealthy` ones, which
/// get no slots until they recover and then prefer their home slots. Each VIP has its own `seed`, so that the
/// rings differ.
///
/// `slots` must be a power of two. A previous ring of another size is scaled first. Scaling up moves no
/// connection. Its `drains` influence which slots a backend gives up.
pub fn repair(
    previous: Option<&Ring>,
    drains: &[Drain],
    seed: u64,
    backends: &[Weighted],
    unhealthy: &BTreeSet<IpAddr>,
    slots: u32,
) -> Ring {
    let weighted = backends.iter().filter(|(_, weight)| *weight > 0);
    let all: Counts = weighted.map(|(address, weight)| (*address, u64::from(*weight))).collect();
    let mut healthy = all.clone();
    healthy.retain(|address, _| !unhealthy.contains(address));
    if healthy.is_empty() {
        return Ring::new(&vec![None; slots as usize]);
    }
    // Most rings need no change, and counting their slots is much cheaper than the rest.
    if let Some(ring) = previous.filter(|ring| ring.len() == slots as usize) {
        let counts = ring.counts();
        if missing(&targets(&healthy, &counts, ring.len()), &counts).is_empty() {
            return ring.clone();
        }
    }
    let mut owners = scaled(previous, slots as usize);
    let held = slots_by_owner(&owners);
    let counts = held.iter().map(|(address, slots)| (*address, slots.len() as u64)).collect();
    let targets = targets(&healthy, &counts, owners.len());
    let missing = missing(&targets, &counts);
    if !missing.is_empty() {
        let home = home(&all, seed, owners.len());
        let depths = depths(drains, previous.map_or(0, Ring::len), owners.len());
        release(&mut owners, &held, &targets, &missing, &home, &depths, seed);
        fill(&mut owners, missing, &home, seed);
    }
    Ring::new(&owners)
}

/// Returns the number of previous backends of each slot, for a ring that is scaled from `size` to `slots`.
fn depths(drains: &[Drain], size: usize, slots: usize) -> Vec<usize> {
    Drain::by_slot(drains, size, slots).iter().map(|previous| previous.map_or(0, <[_]>::len)).collect()
}

/// Returns the owners of the `previous` ring, repeated or cut to this number of slots.
///
/// A packet's slot is its hash masked by the size, so slot `i` of a ring twice as large has taken over part of slot
/// `i % size`.
pub(super) fn scaled(previous: Option<&Ring>, slots: usize) -> Vec<Option<IpAddr>> {
    match previous {
        Some(ring) if !ring.is_empty() => (0..slots).map(|slot| ring.owner(slot % ring.len())).collect(),
        _ => vec![None; slots],
    }
}

fn slots_by_owner(owners: &[Option<IpAddr>]) -> Held {
    let mut held = Held::new();
    for (slot, owner) in owners.iter().enumerate() {
        if let Some(owner) = owner {
            held.entry(*owner).or_default().push(slot);
        }
    }
    held
}

/// Returns the number of slots that each backend should have.
fn targets(weights: &Counts, held: &Counts, slots: usize) -> Counts {
    let previous_count = |address: &IpAddr| held.get(address).copied().unwrap_or(u64::MAX);
    let previous: Vec<u64> = weights.keys().map(previous_count).collect();
    let weighted: Vec<u64> = weights.values().copied().collect();
    weights.keys().copied().zip(shares(&weighted, &previous, slots as u64)).collect()
}

/// Returns how many slots each backend lacks. Backends that have their target are left out.
fn missing(targets: &Counts, held: &Counts) -> Counts {
    let shortfall = |(address, target): (&IpAddr, &u64)| {
        let missing = target.saturating_sub(held.get(address).copied().unwrap_or(0));
        (missing > 0).then_some((*address, missing))
    };
    targets.iter().filter_map(shortfall).collect()
}

/// Returns each slot's home: its owner in a new ring with all backends healthy. This depends only on the
/// spec, so the operator need not store which backend replaces which.
fn home(all: &Counts, seed: u64, slots: usize) -> Vec<Option<IpAddr>> {
    let mut owners = vec![None; slots];
    fill(&mut owners, targets(all, &Counts::new(), slots), &[], seed);
    owners
}

/// Frees the slots that each backend has above its target. These preferences apply in order:
///
/// 1. Slots with room for another previous backend, because a backend that a slot does not name takes longer to find.
/// 2. Slots whose home is a backend that lacks slots, then those with another home, then the owner's own.
/// 3. Slots that are not draining.
/// 4. A hash of the owner and the slot, which spreads the freed slots over the ring.
fn release(
    owners: &mut [Option<IpAddr>],
    held: &Held,
    targets: &Counts,
    missing: &Counts,
    home: &[Option<IpAddr>],
    depths: &[usize],
    seed: u64,
) {
    for (address, slots) in held {
        let kept = targets.get(address).copied().unwrap_or(0) as usize;
        if slots.len() <= kept {
            continue;
        }
        let key = hash::address(seed, *address);
        let mut slots = slots.clone();
        // The slots that sort last are freed.
        slots.sort_by_cached_key(|&slot| {
            let home_lacks_slots = home[slot].is_some_and(|home| missing.contains_key(&home));
            let is_away_from_home = home[slot] != Some(*address);
            let has_room = depths[slot] < MAX_PREVIOUS;
            let is_settled = depths[slot] == 0;
            (has_room, is_away_from_home, home_lacks_slots, is_settled, hash::mix(key ^ slot as u64))
        });
        for &slot in &slots[kept..] {
            owners[slot] = None;
        }
    }
}

/// Gives each free slot to its home backend if that backend lacks slots. Assigns the rest to the backends
/// that still lack slots, taking both in hash order.
fn fill(owners: &mut [Option<IpAddr>], mut missing: Counts, home: &[Option<IpAddr>], seed: u64) {
    for (owner, home) in owners.iter_mut().zip(home).filter(|(owner, _)| owner.is_none()) {
        if let Some(home) = home
            && let Some(wanted) = missing.get_mut(home).filter(|wanted| **wanted > 0)
        {
            *wanted -= 1;
            *owner = Some(*home);
        }
    }
    let mut free: Vec<usize> = (0..owners.len()).filter(|&slot| owners[slot].is_none()).collect();
    free.sort_by_cached_key(|&slot| hash::mix(seed ^ slot as u64));
    let takers: BTreeSet<(u64, IpAddr)> =
        missing.keys().map(|address| (hash::address(seed, *address), *address)).collect();
    let mut free = free.into_iter();
    for (_, address) in takers {
        for slot in free.by_ref().take(missing[&address] as usize) {
            owners[slot] = Some(address);
        }
    }
}
