use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::hash;
use crate::ring::Ring;
use crate::weights::shares;

/// A backend and its weight; 0 takes no slot.
pub type Weighted = (IpAddr, u16);

/// Weights of backends, or how many slots they have or miss.
type Counts = BTreeMap<IpAddr, u64>;
/// The slots of each backend.
type Held = BTreeMap<IpAddr, Vec<usize>>;

/// The ring that follows `previous`: slots are shared out by weight with an error below one slot, and the only slots
/// that change are those whose backend left or has more than its share. `backends` are all of the balancer's; the
/// `unhealthy` take no connections, and one that comes back takes the slots that it had. `seed` differs between virtual
/// addresses, so that their rings do.
///
/// `slots` must be a power of two. A previous ring of another size is scaled first: doubled, every connection stays.
pub fn repair(
    previous: Option<&Ring>,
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
    let mut owners = scaled(previous, slots as usize);
    let held = held(&owners);
    let targets = targets(&healthy, &held, owners.len());
    let missing = missing(&targets, &held);
    // Most rings are as they should be, and what follows takes longest.
    if !missing.is_empty() {
        let home = home(&all, seed, owners.len());
        release(&mut owners, &held, &targets, &missing, &home, seed);
        fill(&mut owners, missing, &home, seed);
    }
    Ring::new(&owners)
}

/// A packet's slot is its hash masked by the size, so slot `i` of a ring twice as large has taken over part of slot
/// `i % size`.
fn scaled(previous: Option<&Ring>, slots: usize) -> Vec<Option<IpAddr>> {
    match previous {
        Some(ring) if !ring.is_empty() => (0..slots).map(|slot| ring.owner(slot % ring.len())).collect(),
        _ => vec![None; slots],
    }
}

fn held(owners: &[Option<IpAddr>]) -> Held {
    let mut held = Held::new();
    for (slot, owner) in owners.iter().enumerate() {
        if let Some(owner) = owner {
            held.entry(*owner).or_default().push(slot);
        }
    }
    held
}

fn targets(weights: &Counts, held: &Held, slots: usize) -> Counts {
    let had = |address: &IpAddr| held.get(address).map_or(u64::MAX, |slots| slots.len() as u64);
    let previous: Vec<u64> = weights.keys().map(had).collect();
    let weighted: Vec<u64> = weights.values().copied().collect();
    weights.keys().copied().zip(shares(&weighted, &previous, slots as u64)).collect()
}

/// Only those that miss any: none where every backend has its target.
fn missing(targets: &Counts, held: &Held) -> Counts {
    let misses = |(address, target): (&IpAddr, &u64)| {
        let missing = target.saturating_sub(held.get(address).map_or(0, |slots| slots.len() as u64));
        (missing > 0).then_some((*address, missing))
    };
    targets.iter().filter_map(misses).collect()
}

/// Whose each slot is while all backends are healthy: their ring as if there had been none before. It follows from the
/// spec alone, so nobody has to remember who stands in for whom.
fn home(all: &Counts, seed: u64, slots: usize) -> Vec<Option<IpAddr>> {
    let mut owners = vec![None; slots];
    fill(&mut owners, targets(all, &Held::new(), slots), &[], seed);
    owners
}

/// Frees every slot that its owner has above its target: first those whose home is a backend that misses some, then
/// those of others, and its own last. Among them the order depends on the owner, so that what one gives up is spread over
/// the ring.
fn release(
    owners: &mut [Option<IpAddr>],
    held: &Held,
    targets: &Counts,
    missing: &Counts,
    home: &[Option<IpAddr>],
    seed: u64,
) {
    for (address, slots) in held {
        let kept = targets.get(address).copied().unwrap_or(0) as usize;
        if slots.len() <= kept {
            continue;
        }
        let key = hash::address(seed, *address);
        let mut slots = slots.clone();
        slots.sort_by_cached_key(|&slot| {
            let is_missed = home[slot].is_some_and(|home| missing.contains_key(&home));
            (home[slot] != Some(*address), is_missed, hash::mix(key ^ slot as u64))
        });
        for &slot in &slots[kept..] {
            owners[slot] = None;
        }
    }
}

/// Free slots go home where their backend misses some. The others go in hash order to those that still do, each in turn
/// in hash order.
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
