//! Orders pending status writes round-robin, so that the rate limit starves no object.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// All of `map`, beginning behind the key that was written last: whoever changes all the time, or cannot be written, holds up
/// nobody.
pub fn starting_after<'a, K: Ord, V>(
    map: &'a BTreeMap<K, V>,
    last: Option<&K>,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    let next = map.range((last.map_or(Unbounded, Excluded), Unbounded));
    next.chain(last.into_iter().flat_map(|last| map.range((Unbounded, Included(last)))))
}

/// Policies and nodes take turns: a fleet that joins keeps no policy from saying how it stands, and policies that change all the
/// time no node.
pub fn interleave<T>(policies: Vec<T>, nodes: Vec<T>) -> impl Iterator<Item = T> {
    let (mut policies, mut nodes) = (policies.into_iter(), nodes.into_iter());
    let mut is_node = true;
    std::iter::from_fn(move || {
        is_node = !is_node;
        if is_node {
            nodes.next().or_else(|| policies.next())
        } else {
            policies.next().or_else(|| nodes.next())
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_was_last_is_last() {
        let map = BTreeMap::from([(1, ()), (2, ()), (3, ())]);
        let order =
            |last: Option<i32>| starting_after(&map, last.as_ref()).map(|(key, ())| *key).collect::<Vec<_>>();
        assert_eq!(order(None), [1, 2, 3]);
        assert_eq!(order(Some(1)), [2, 3, 1]);
        assert_eq!(order(Some(3)), [1, 2, 3]);
        assert_eq!(order(Some(0)), [1, 2, 3], "it is gone");
    }

    #[test]
    fn neither_waits_for_all_of_the_other() {
        let taken =
            |policies: &[u8], nodes: &[u8]| interleave(policies.to_vec(), nodes.to_vec()).collect::<Vec<_>>();
        assert_eq!(taken(&[1, 2], &[11, 12, 13, 14]), [1, 11, 2, 12, 13, 14]);
        assert_eq!(taken(&[1, 2, 3], &[11]), [1, 11, 2, 3]);
        assert_eq!(taken(&[], &[11, 12]), [11, 12]);
    }
}
