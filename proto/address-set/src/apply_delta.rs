//! Updates a set from its changed shards. Changing one prefix in a million takes a few milliseconds.

use std::collections::BTreeSet;

use ipnet::IpNet;
use sluice_plan::Hash;

use crate::net::Net;
use crate::shards::read;
use crate::{AddressSet, CorruptShard, Manifest};

impl AddressSet {
    /// Returns the set of the manifest `to`. `self` must be the set of `from`. `shard` is called for each
    /// shard that only one manifest lists.
    ///
    /// # Errors
    /// The same as [`AddressSet::from_shards`], except that a different sharding of the same prefixes is
    /// accepted.
    pub fn follow<B: AsRef<[u8]>>(
        &self,
        from: &Manifest,
        to: &Manifest,
        mut shard: impl FnMut(Hash) -> Option<B>,
    ) -> Result<AddressSet, CorruptShard> {
        let before = hashes(from);
        let after = hashes(to);
        let mut read_all = |hashes: BTreeSet<Hash>| {
            let mut nets = Vec::new();
            for hash in hashes {
                let bytes = shard(hash).ok_or(CorruptShard::Missing(hash))?;
                if Hash::of(bytes.as_ref()) != hash {
                    return Err(CorruptShard::Shard(hash));
                }
                read(bytes.as_ref(), &mut nets).ok_or(CorruptShard::Shard(hash))?;
            }
            Ok(AddressSet::split(nets))
        };
        let (removed_v4, removed_v6) = read_all(&before - &after)?;
        let (new_v4, new_v6) = read_all(&after - &before)?;
        let v4 = replace(self.v4(), removed_v4, new_v4).ok_or(CorruptShard::NotCanonical)?;
        let v6 = replace(self.v6(), removed_v6, new_v6).ok_or(CorruptShard::NotCanonical)?;
        if v4.len() != to.v4 as usize || v6.len() != to.v6 as usize {
            return Err(CorruptShard::NotCanonical);
        }
        Ok(AddressSet::of_sorted(v4, v6))
    }

    /// Splits prefixes by family.
    fn split(nets: Vec<IpNet>) -> (Vec<ipnet::Ipv4Net>, Vec<ipnet::Ipv6Net>) {
        let mut v4 = Vec::new();
        let mut v6 = Vec::new();
        for net in nets {
            match net {
                IpNet::V4(net) => v4.push(net),
                IpNet::V6(net) => v6.push(net),
            }
        }
        (v4, v6)
    }
}

fn hashes(manifest: &Manifest) -> BTreeSet<Hash> {
    manifest.shards.iter().copied().collect()
}

/// Returns `nets` without `removed` and with `new`. Returns `None` if a prefix to remove is missing, or if the
/// result is not collapsed. The prefixes between two changes are already collapsed, so they are copied without a check.
fn replace<N: Net>(nets: &[N], mut removed: Vec<N>, mut new: Vec<N>) -> Option<Vec<N>> {
    removed.sort_unstable();
    new.sort_unstable();
    let mut updated = Vec::with_capacity(nets.len() + new.len());
    let mut removed = removed.into_iter().peekable();
    let mut new = new.into_iter().peekable();
    let mut rest = nets;
    while let Some(next) = removed.peek().into_iter().chain(new.peek()).min().copied() {
        let unchanged = rest.partition_point(|net| *net < next);
        append(&mut updated, &rest[..unchanged])?;
        rest = &rest[unchanged..];
        if removed.next_if_eq(&next).is_some() {
            rest = rest.strip_prefix(&[next])?;
        }
        if new.next_if_eq(&next).is_some() {
            append(&mut updated, &[next])?;
        }
    }
    append(&mut updated, rest)?;
    Some(updated)
}

/// Appends a collapsed list. Returns `None` if its first prefix is out of order, has host bits, or could be
/// merged with the previous one.
fn append<N: Net>(nets: &mut Vec<N>, more: &[N]) -> Option<()> {
    let Some(first) = more.first() else { return Some(()) };
    let fits = |last: &N| last < first && !last.covers(*first) && last.parent() != first.parent();
    if !nets.last().is_none_or(fits) || *first != first.truncated() {
        return None;
    }
    nets.extend_from_slice(more);
    Some(())
}
