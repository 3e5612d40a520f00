//! Shards a set by reusing the shards of its previous version. Adding or removing one prefix rehashes only
//! the affected shard.

use std::cmp::Ordering;

use ipnet::IpNet;

use crate::net::Net;
use crate::shards::{Placed, count, is_one, place, read, read_next, split};
use crate::{AddressSet, Manifest, SHARD_PREFIXES, Shard};

/// A shard of the previous set.
struct OldShard<'a> {
    shard: &'a Shard,
    /// The hash of the shard's first prefix.
    place: u64,
    prefixes: usize,
}

/// A prefix that only one of the two sets has.
#[derive(Clone, Copy)]
struct Change {
    place: u64,
    net: IpNet,
    is_new: bool,
}

impl AddressSet {
    /// Returns the same result as [`AddressSet::shards`], reusing the `shards` of `before`.
    pub fn shards_after(&self, before: &AddressSet, shards: &[Shard]) -> (Manifest, Vec<Shard>) {
        let old: Option<Vec<OldShard<'_>>> = shards.iter().map(OldShard::new).collect();
        let mut changes = Vec::new();
        differences(before.v4(), self.v4(), &mut changes);
        differences(before.v6(), self.v6(), &mut changes);
        // An empty shard hides which range of hashes it covers, so the whole set is sharded again.
        let Some(old) = old else { return self.shards() };
        // When half of the set has changed, there is little to reuse.
        if self.is_empty() || changes.len() >= self.len() / 2 {
            return self.shards();
        }
        changes.sort_unstable_by_key(|change| change.place);
        let mut shards = Vec::with_capacity(old.len() + 1);
        reshard(&old, &changes, 0, &mut shards);
        (self.manifest(&shards), shards)
    }
}

impl OldShard<'_> {
    /// Returns `None` for an empty shard, whose position in the hash space is unknown.
    fn new(shard: &Shard) -> Option<OldShard<'_>> {
        let first = read_next(&mut &shard.bytes[..])?;
        Some(OldShard { shard, place: place(first), prefixes: count(&shard.bytes) })
    }
}

/// Appends the differences between two collapsed lists to `changes`.
fn differences<N: Net + Into<IpNet>>(before: &[N], after: &[N], changes: &mut Vec<Change>) {
    let mut old = before.iter().copied().peekable();
    let mut new = after.iter().copied().peekable();
    let mut add = |net: N, is_new| {
        let net = net.into();
        changes.push(Change { place: place(net), net, is_new });
    };
    loop {
        let order = match (old.peek(), new.peek()) {
            (None, None) => return,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(old), Some(new)) => old.cmp(new),
        };
        // The list with the lower prefix advances. Both advance if the prefixes are equal.
        let removed = old.next_if(|_| order.is_le());
        let added = new.next_if(|_| order.is_ge());
        match (removed, added) {
            (Some(net), None) => add(net, false),
            (None, Some(net)) => add(net, true),
            _ => {}
        }
    }
}

/// Rebuilds the shards of the hashes that share their first `depth` bits. `old` and `changes` cover that
/// range and are sorted by hash.
fn reshard(old: &[OldShard<'_>], changes: &[Change], depth: u32, shards: &mut Vec<Shard>) {
    if changes.is_empty() {
        return shards.extend(old.iter().map(|old| old.shard.clone()));
    }
    let added = changes.iter().filter(|change| change.is_new).count();
    let removed = changes.len() - added;
    let prefixes = old.iter().map(|old| old.prefixes).sum::<usize>() + added - removed;
    // The range had one shard or now fits into one, so no shard in it can be reused.
    if old.len() <= 1 || prefixes <= SHARD_PREFIXES {
        return split(&mut apply_changes(old, changes), depth, shards);
    }
    let (old_zeros, old_ones) = old.split_at(old.partition_point(|old| !is_one(old.place, depth)));
    let (zeros, ones) = changes.split_at(changes.partition_point(|change| !is_one(change.place, depth)));
    reshard(old_zeros, zeros, depth + 1, shards);
    reshard(old_ones, ones, depth + 1, shards);
}

/// Returns the prefixes of the shards with the changes applied, sorted by hash.
fn apply_changes(old: &[OldShard<'_>], changes: &[Change]) -> Vec<Placed> {
    let mut nets = Vec::new();
    for OldShard { shard, .. } in old {
        read(&shard.bytes, &mut nets).expect("the previous set's shards are valid");
    }
    let mut placed: Vec<Placed> = nets.into_iter().map(Placed::of).collect();
    placed.sort_unstable();
    for change in changes {
        let changed = Placed { place: change.place, net: change.net };
        let at = placed.binary_search(&changed);
        match (at, change.is_new) {
            (Ok(at), false) => {
                placed.remove(at);
            }
            (Err(at), true) => placed.insert(at, changed),
            _ => unreachable!("a changed prefix is in exactly one of the two sets"),
        }
    }
    placed
}
